#!/usr/bin/python3
"""jetcd, the Java client of etcd, unmodified, on a Rallypoint cluster: a check for each of its services, with one member killed in
between, then checks of mutual TLS, users and roles. The checks are ours, because jetcd's own tests start etcd in containers.

    tests/conformance/jetcd_suite.py [secured]      # secured: only the second part

jetcd comes from Maven; a JDK 17 or later and mvn are needed. Other settings: see foreign.py.
"""
import os
import subprocess
import sys
import tempfile
import time

import foreign

VERSION = "0.8.5"
POM = f"""<project><modelVersion>4.0.0</modelVersion>
<groupId>rallypoint</groupId><artifactId>jetcd-suite</artifactId><version>1</version>
<dependencies><dependency><groupId>io.etcd</groupId><artifactId>jetcd-core</artifactId><version>{VERSION}</version></dependency></dependencies></project>
"""
PROGRAM = r"""
import io.etcd.jetcd.*;
import io.etcd.jetcd.auth.*;
import io.etcd.jetcd.election.*;
import io.etcd.jetcd.kv.*;
import io.etcd.jetcd.lease.*;
import io.etcd.jetcd.op.*;
import io.etcd.jetcd.options.*;
import io.etcd.jetcd.support.*;
import io.etcd.jetcd.watch.*;
import java.io.*;
import java.nio.charset.StandardCharsets;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.*;

public class Suite {
  static ByteSequence b(String s) { return ByteSequence.from(s, StandardCharsets.UTF_8); }
  static String s(ByteSequence b) { return b.toString(StandardCharsets.UTF_8); }
  interface Check { boolean run() throws Exception; }
  static void check(String name, Check check) {
    try { System.out.println((check.run() ? "PASS " : "FAIL ") + name); }
    catch (Throwable e) { System.out.println("FAIL " + name + ": " + e); }
    System.out.flush();
  }
  static <T> T get(CompletableFuture<T> f) throws Exception { return f.get(20, TimeUnit.SECONDS); }
  static boolean until(BooleanSupplier c) throws Exception {
    for (int i = 0; i < 300; ++i) { if (c.getAsBoolean()) return true; Thread.sleep(50); }
    return false;
  }

  static boolean refused(String reason, CompletableFuture<?> call) throws Exception {
    try { get(call); return false; } catch (ExecutionException e) {
      for (Throwable t = e; t != null; t = t.getCause()) if (t.toString().contains(reason)) return true;
      throw e;
    }
  }
  static ClientBuilder tls(String endpoints, String folder) throws Exception {
    return Client.builder().endpoints(endpoints.split(",")).authority("127.0.0.1").sslContext(
        c -> c.trustManager(new File(folder, "ca.crt")).keyManager(new File(folder, "root.crt"), new File(folder, "root.key")));
  }

  static void secured(String endpoints, String folder) throws Exception {
    Client root = tls(endpoints, folder).build();
    Auth auth = root.getAuthClient();
    check("mutual TLS", () -> get(root.getKVClient().put(b("a1"), b("1"))).getHeader().getRevision() == 2);
    check("roles are added", () -> { get(auth.roleAdd(b("root"))); get(auth.roleAdd(b("r"))); return get(auth.roleList()).getRoles().equals(List.of("r", "root")); });
    check("a permission is granted", () -> { get(auth.roleGrantPermission(b("r"), b("a"), b("b"), Permission.Type.READWRITE));
      return s(get(auth.roleGet(b("r"))).getPermissions().get(0).getRangeEnd()).equals("b"); });
    check("users are added", () -> { get(auth.userAdd(b("root"), b("pw"))); get(auth.userAdd(b("u"), b("old"))); return get(auth.userList()).getUsers().equals(List.of("root", "u")); });
    check("roles are granted", () -> { get(auth.userGrantRole(b("root"), b("root"))); get(auth.userGrantRole(b("u"), b("r"))); return get(auth.userGet(b("u"))).getRoles().equals(List.of("r")); });
    get(auth.userChangePassword(b("u"), b("pw")));
    get(auth.authEnable());
    Client user = tls(endpoints, folder).user(b("u")).password(b("pw")).build();
    KV kv = user.getKVClient();
    check("a user reads its range", () -> get(kv.get(b("a1"))).getCount() == 1);
    check("another key is refused", () -> refused("permission denied", kv.put(b("b"), b("1"))));
    check("a user watches", () -> { CompletableFuture<WatchResponse> seen = new CompletableFuture<>();
      try (Watch.Watcher w = user.getWatchClient().watch(b("a1"), WatchOption.builder().withRevision(1).build(), seen::complete)) { return get(seen).getEvents().size() == 1; } });
    check("a token is renewed", () -> { get(auth.userChangePassword(b("u"), b("pw"))); return get(kv.get(b("a1"))).getCount() == 1; });
    check("a permission is revoked", () -> { get(auth.roleRevokePermission(b("r"), b("a"), b("b"))); return refused("permission denied", kv.get(b("a1"))); });
    check("the old password is refused", () -> refused("authentication failed", tls(endpoints, folder).user(b("u")).password(b("old")).build().getKVClient().get(b("a1"))));
    check("users and roles are deleted", () -> { get(auth.authDisable()); get(auth.userRevokeRole(b("u"), b("r"))); get(auth.userDelete(b("u"))); get(auth.roleDelete(b("r")));
      return get(auth.userList()).getUsers().size() == 1 && get(auth.roleList()).getRoles().size() == 1; });
  }

  public static void main(String[] args) {
    try {
      if (args[0].startsWith("https")) secured(args[0], args[1]); else plain(args);
      Runtime.getRuntime().halt(0);
    } catch (Exception e) {
      System.err.println(e);
      Runtime.getRuntime().halt(1);
    }
  }

  static void plain(String[] args) throws Exception {
    Client client = Client.builder().endpoints(args[0].split(",")).build();
    KV kv = client.getKVClient();
    check("put and get", () -> { get(kv.put(b("a"), b("1"))); return s(get(kv.get(b("a"))).getKvs().get(0).getValue()).equals("1"); });
    check("get by prefix, sorted, limited", () -> {
      for (int i = 0; i < 10; ++i) get(kv.put(b("p/" + i), b("" + i)));
      GetResponse r = get(kv.get(b("p/"), GetOption.builder().isPrefix(true).withLimit(3).withSortField(GetOption.SortTarget.KEY).withSortOrder(GetOption.SortOrder.DESCEND).build()));
      return r.getCount() == 10 && r.isMore() && s(r.getKvs().get(0).getKey()).equals("p/9");
    });
    check("put with the previous value", () -> s(get(kv.put(b("a"), b("2"), PutOption.builder().withPrevKV().build())).getPrevKv().getValue()).equals("1"));
    check("get at a revision", () -> {
      long revision = get(kv.get(b("a"))).getHeader().getRevision();
      get(kv.put(b("a"), b("3")));
      return s(get(kv.get(b("a"), GetOption.builder().withRevision(revision).build())).getKvs().get(0).getValue()).equals("2");
    });
    check("delete by prefix", () -> get(kv.delete(b("p/"), DeleteOption.builder().isPrefix(true).build())).getDeleted() == 10);
    check("a transaction", () -> get(kv.txn().If(new Cmp(b("a"), Cmp.Op.EQUAL, CmpTarget.value(b("3")))).Then(Op.put(b("t"), b("yes"), PutOption.DEFAULT)).Else(Op.get(b("a"), GetOption.DEFAULT)).commit()).isSucceeded());
    check("... that loses", () -> { TxnResponse r = get(kv.txn().If(new Cmp(b("a"), Cmp.Op.EQUAL, CmpTarget.value(b("x")))).Then(Op.put(b("t"), b("no"), PutOption.DEFAULT)).Else(Op.get(b("t"), GetOption.DEFAULT)).commit());
      return !r.isSucceeded() && s(r.getGetResponses().get(0).getKvs().get(0).getValue()).equals("yes"); });
    check("compaction", () -> { long revision = get(kv.get(b("a"))).getHeader().getRevision(); get(kv.compact(revision)); 
      try { get(kv.get(b("a"), GetOption.builder().withRevision(1).build())); return false; } catch (ExecutionException e) { return e.getMessage().contains("compacted"); } });

    BlockingQueue<WatchResponse> seen = new LinkedBlockingQueue<>();
    Watch.Watcher watcher = client.getWatchClient().watch(b("w/"), WatchOption.builder().isPrefix(true).withPrevKV(true).build(), seen::add);
    check("a watch", () -> { Thread.sleep(300); get(kv.put(b("w/1"), b("1"))); get(kv.delete(b("w/1"))); List<WatchEvent> events = new ArrayList<>();
      while (events.size() < 2) events.addAll(seen.poll(10, TimeUnit.SECONDS).getEvents());
      return events.get(0).getEventType() == WatchEvent.EventType.PUT && events.get(1).getEventType() == WatchEvent.EventType.DELETE && s(events.get(1).getPrevKV().getValue()).equals("1"); });

    Lease lease = client.getLeaseClient();
    long id = get(lease.grant(2)).getID();
    CloseableClient alive = lease.keepAlive(id, new io.grpc.stub.StreamObserver<LeaseKeepAliveResponse>() {
      public void onNext(LeaseKeepAliveResponse r) {} public void onError(Throwable t) {} public void onCompleted() {} });
    check("a lease is kept alive", () -> { get(kv.put(b("l"), b("x"), PutOption.builder().withLeaseId(id).build())); Thread.sleep(4000); return get(kv.get(b("l"))).getCount() == 1; });
    check("its time to live and keys", () -> get(lease.timeToLive(id, LeaseOption.builder().withAttachedKeys().build())).getKeys().size() == 1);
    check("without it the keys go", () -> { alive.close(); return until(() -> { try { return get(kv.get(b("l"))).getCount() == 0; } catch (Exception e) { return false; } }); });
    check("a lease is revoked", () -> { long other = get(lease.grant(60)).getID(); get(kv.put(b("r"), b("x"), PutOption.builder().withLeaseId(other).build())); get(lease.revoke(other)); return get(kv.get(b("r"))).getCount() == 0; });

    Lock lock = client.getLockClient();
    check("a lock is held by one", () -> { long one = get(lease.grant(60)).getID(), two = get(lease.grant(60)).getID(); ByteSequence key = get(lock.lock(b("lock"), one)).getKey();
      CompletableFuture<io.etcd.jetcd.lock.LockResponse> second = lock.lock(b("lock"), two); Thread.sleep(300); boolean waits = !second.isDone(); get(lock.unlock(key)); return waits && get(second).getKey() != null; });
    Election election = client.getElectionClient();
    check("an election", () -> { long one = get(lease.grant(60)).getID(); LeaderKey key = get(election.campaign(b("e"), one, b("me"))).getLeader(); boolean led = s(get(election.leader(b("e"))).getKv().getValue()).equals("me");
      get(election.proclaim(key, b("me2"))); boolean said = s(get(election.leader(b("e"))).getKv().getValue()).equals("me2"); get(election.resign(key)); return led && said; });

    check("the members", () -> get(client.getClusterClient().listMember()).getMembers().size() == 3);
    check("status and hash", () -> { String endpoint = args[0].split(",")[0]; return get(client.getMaintenanceClient().statusMember(endpoint)).getLeader() != 0 && get(client.getMaintenanceClient().hashKV(endpoint, 0)).getHash() != 0; });
    check("a snapshot", () -> { ByteArrayOutputStream out = new ByteArrayOutputStream(); return get(client.getMaintenanceClient().snapshot(out)) > 100; });
    check("alarms", () -> get(client.getMaintenanceClient().listAlarms()).getAlarms().isEmpty());

    ProcessHandle.of(Long.parseLong(args[1])).get().destroyForcibly();
    check("writes go on when a member is killed", () -> until(() -> { try { get(kv.put(b("w/2"), b("2"))); return true; } catch (Exception e) { return false; } }));
    check("and the watch sees them", () -> { WatchResponse r = seen.poll(20, TimeUnit.SECONDS); return r != null && r.getEvents().stream().anyMatch(e -> s(e.getKeyValue().getKey()).equals("w/2")); });
    watcher.close();
  }
}
"""


def build():
    """The class path of the compiled program."""
    folder = foreign.CACHE / "jetcd" / VERSION
    jars = folder / "classpath"
    if not foreign.isolated():
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "pom.xml").write_text(POM)
        (folder / "Suite.java").write_text(PROGRAM)
        if not jars.exists():
            foreign.say(f"fetching jetcd {VERSION} (once; kept in {foreign.CACHE})")
            subprocess.run(["mvn", "-q", "-B", "dependency:build-classpath", f"-Dmdep.outputFile={jars}"], cwd=folder, check=True)
        subprocess.run(["javac", "-cp", jars.read_text().strip(), "Suite.java"], cwd=folder, check=True)
    return f"{folder}{os.pathsep}{jars.read_text().strip()}"


def main():
    binary = foreign.find_binary()
    classpath = build()
    foreign.isolate()
    began, results = time.monotonic(), foreign.Results()
    suite = ["java", "-cp", classpath, "Suite"]
    if "secured" not in sys.argv:
        with foreign.Servers(binary) as servers:
            results.add_program([*suite, servers.endpoints, str(servers.processes[0].pid)])
    if not foreign.is_baseline():
        with tempfile.TemporaryDirectory() as work, foreign.secured_servers(binary, work) as servers:
            results.add_program([*suite, servers.endpoints, work])
    return results.finish(began)


if __name__ == "__main__":
    sys.exit(main())
