// The command `make-mirror`: copies the keys of one revision to another cluster, then applies all changes.
// The source is not read while the destination is written, so a slow destination needs no queue here.
#include <fmt/format.h>

#include <algorithm>
#include <set>
#include <span>
#include <utility>

#include "client/cli/command.h"
#include "client/cli/kv_requests.h"
#include "client/cli/options.h"
#include "client/watch.h"
#include "raft/base/option_text.h"

namespace rallypoint::client::cli {
namespace {

constexpr int64_t kMirrorPageKeys = 512;
/// A larger transaction is split. It leaves room below the default request limit of 1.5 MiB.
constexpr size_t kMirrorTxnBytesMax = 1400 << 10;
constexpr Duration kMirrorReportInterval = Duration::seconds(30);

struct MirrorOptions {
  std::string prefix, destination_prefix;
  bool strip_prefix = false;
  int64_t revision = 0;
  int64_t txn_operations_max = 128;
  GlobalOptions destination;
};

/// Packs changes into transactions for the destination. After a failure it writes nothing more.
class MirrorWriter {
 public:
  MirrorWriter(Context& destination, const MirrorOptions& options)
      : destination_(destination), options_(options) {}

  /// Adds the events of one revision. They share a transaction unless they exceed its limits.
  void add(std::span<const mvccpb::Event> events) {
    if (!fits(events)) flush();
    for (const mvccpb::Event& event : events) {
      if (!fits({&event, 1})) flush();
      append(event);
    }
  }

  /// Writes the pending changes. It waits for the destination without a time limit.
  void flush() {
    if (status_.is_ok() && !keys_.empty()) status_ = destination_.session().call(kTxn, txn_, held()).status();
    written_ += keys_.size();
    txn_.Clear();
    keys_.clear();
    bytes_ = 0;
  }

  [[nodiscard]] Outcome outcome() const {
    return status_.is_ok() ? Outcome{} : destination_.failed(status_, "failed to write to the destination");
  }
  [[nodiscard]] size_t written() const { return written_; }

 private:
  [[nodiscard]] size_t bytes_of(const mvccpb::Event& event) const {
    return event.ByteSizeLong() + options_.destination_prefix.size();
  }

  [[nodiscard]] bool fits(std::span<const mvccpb::Event> events) const {
    size_t bytes = bytes_;
    for (const mvccpb::Event& event : events) {
      if (keys_.contains(event.kv().key())) return false;  // A transaction may change a key only once.
      bytes += bytes_of(event);
    }
    return bytes <= kMirrorTxnBytesMax &&
           std::ssize(keys_) + std::ssize(events) <= options_.txn_operations_max;
  }

  void append(const mvccpb::Event& event) {
    const std::string key = options_.destination_prefix + event.kv().key().substr(options_.prefix.size());
    if (key.empty()) {
      destination_.err << "Warning: skipped " << go_quoted(event.kv().key())
                       << ", which is empty without the prefix.\n";
      return;
    }
    pb::RequestOp& operation = *txn_.add_success();
    if (event.type() == mvccpb::Event::PUT) {
      operation.mutable_request_put()->set_key(key);
      operation.mutable_request_put()->set_value(event.kv().value());
    } else {
      operation.mutable_request_delete_range()->set_key(key);
    }
    keys_.insert(event.kv().key());
    bytes_ += bytes_of(event);
  }

  Context& destination_;
  const MirrorOptions& options_;
  pb::TxnRequest txn_;
  std::set<std::string> keys_;  ///< The source's keys in `txn_`.
  size_t bytes_ = 0;
  size_t written_ = 0;
  Status status_;
};

Outcome copy_existing_keys(Context& source, pb::RangeRequest request, MirrorWriter& writer) {
  request.set_limit(kMirrorPageKeys);
  for (;;) {
    auto page = source.session().call(kRange, request, held());
    if (!page.is_ok()) return source.failed(page.status(), "failed to read the source");
    mvccpb::Event put;
    for (mvccpb::KeyValue& pair : *page->mutable_kvs()) {
      *put.mutable_kv() = std::move(pair);
      writer.add({&put, 1});
    }
    writer.flush();
    if (!page->more() || writer.outcome().code != kExitOk) return writer.outcome();
    request.set_key(put.kv().key() + '\0');
  }
}

Outcome mirror_news(Context& source, const WatchNews& news, MirrorWriter& writer) {
  if (news.what == WatchNews::What::kEnded) return source.failed(news.status, "failed to watch the source");
  if (news.what == WatchNews::What::kCompacted)
    return {kExitError, "etcdserver: mvcc: required revision has been compacted",
            "The source no longer has all changes. Delete the mirrored keys and start again without --rev."};
  for (auto first = news.events.begin(); first != news.events.end();) {
    const auto last = std::find_if(first, news.events.end(), [&](const mvccpb::Event& event) {
      return event.kv().mod_revision() != first->kv().mod_revision();
    });
    writer.add({first, last});
    first = last;
  }
  return writer.outcome();
}

/// Returns only after a failure.
Outcome follow_changes(Context& source, const KeyRange& range, int64_t revision, MirrorWriter& writer) {
  Channel& channel = source.session().channel();
  client::WatchOptions options;
  options.range_end = range.end;
  options.start_revision = revision;
  options.progress_notify = true;
  std::vector<WatchNews> received;  // Holds what one read from the socket has brought.
  Watcher watcher(channel);
  watcher.watch(range.key, options, [&](WatchNews news) { received.push_back(std::move(news)); });
  Instant report_at = channel.now() + kMirrorReportInterval;
  while (writer.outcome().code == kExitOk) {
    if (channel.now() >= report_at) {
      source.out << writer.written() << '\n' << std::flush;
      report_at = channel.now() + kMirrorReportInterval;
    }
    source.session().run_until([&] { return !received.empty(); }, Duration::seconds(1));
    for (const WatchNews& news : std::exchange(received, {}))
      if (Outcome outcome = mirror_news(source, news, writer); outcome.code != kExitOk) return outcome;
    writer.flush();
  }
  return writer.outcome();
}

/// Separate clusters with default options have equal ids, so an address must be equal as well.
bool is_same_cluster(const Context& source, const Context& destination,
                     const pb::ResponseHeader& source_header, const pb::MemberListResponse& members) {
  if (source_header.cluster_id() != members.header().cluster_id()) return false;
  const Words& ours = source.global.endpoints;
  const Words& theirs = destination.global.endpoints;
  const auto is_same_address = [](const std::string& a, const std::string& b) {
    return a == b || a.ends_with("//" + b) || b.ends_with("//" + a);
  };
  return std::find_first_of(ours.begin(), ours.end(), theirs.begin(), theirs.end(), is_same_address) !=
         ours.end();
}

Outcome make_mirror(Context& source, MirrorOptions options) {
  if (source.arguments.size() != 1)
    return Outcome::bad_arguments("make-mirror takes one destination argument");
  if (options.strip_prefix && !options.destination_prefix.empty())
    return Outcome::bad_arguments(
        "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one");
  if (!options.strip_prefix && options.destination_prefix.empty())
    options.destination_prefix = options.prefix;
  options.destination.endpoints = option_text::split_list(source.arguments[0]);
  options.destination.dial_timeout = source.global.dial_timeout;
  options.destination.command_timeout = source.global.command_timeout;
  Context destination(source, options.destination, {}, {}, source.printer);
  destination.option_prefix = "--dest-";
  if (Outcome prepared = destination.prepare_credentials(); prepared.code != kExitOk) return prepared;

  // These two calls have a time limit, so that a wrong address is reported. Later calls outlast any outage.
  const KeyRange range = key_range({options.prefix}, true, false, "make-mirror").value();
  pb::RangeRequest request;
  request.set_key(range.key);
  const auto current = source.session().call(kRange, request);
  if (!current.is_ok()) return source.failed(current.status(), "failed to read the source");
  const auto members = destination.session().call(kMemberList, {});
  if (!members.is_ok()) return destination.failed(members.status(), "failed to use the destination");
  if (options.destination_prefix.starts_with(options.prefix) &&
      is_same_cluster(source, destination, current->header(), members.value()))
    return Outcome::bad_arguments("the mirror would copy its own writes forever",
                                  "Name another cluster, or a --dest-prefix outside of --prefix.");

  MirrorWriter writer(destination, options);
  if (options.revision > 1) return follow_changes(source, range, options.revision, writer);
  request.set_range_end(range.end);
  request.set_revision(current->header().revision());
  if (Outcome copied = copy_existing_keys(source, request, writer); copied.code != kExitOk) return copied;
  return follow_changes(source, range, request.revision() + 1, writer);
}

Run declare_make_mirror(CLI::App& app) {
  const auto options = std::make_shared<MirrorOptions>();
  GlobalOptions& destination = options->destination;
  add_text(app, "--prefix", options->prefix, "Mirror only the keys with this prefix.");
  add_text(app, "--dest-prefix", options->destination_prefix,
           "Replace --prefix with this in the destination.");
  app.add_flag("--no-dest-prefix", options->strip_prefix, "Remove --prefix in the destination.");
  add_number(app, "--rev", options->revision,
             "Skip the initial copy and apply the changes from this revision on.", 0);
  add_number(app, "--max-txn-ops", options->txn_operations_max,
             "The most operations in one transaction. [128]", 1);
  add_text(app, "--dest-cacert", destination.cacert, "Like --cacert, for the destination.", "FILE");
  add_text(app, "--dest-cert", destination.cert, "Like --cert, for the destination.", "FILE");
  add_text(app, "--dest-key", destination.key, "Like --key, for the destination.", "FILE");
  app.add_flag("--dest-insecure-transport", destination.insecure_transport,
               "Like --insecure-transport, for the destination.");
  add_text(app, "--dest-user", destination.user, "Like --user, for the destination.", "NAME[:PASSWORD]");
  add_text(app, "--dest-password", destination.password, "Like --password, for the destination.");
  return [options](Context& c) { return make_mirror(c, *options); };
}

}  // namespace

std::vector<Command> mirror_commands() {
  return {{"make-mirror", "<destination>", "Copies keys to another cluster continuously.",
           "Copies the current keys, then applies every change until Ctrl-C. It waits while either cluster "
           "is down. Leases are not copied. Every 30 seconds it prints the number of changes so far.",
           "rallypoint make-mirror 10.0.1.1:2379,10.0.1.2:2379\nrallypoint make-mirror 10.0.1.1:2379 "
           "--prefix=config/ --dest-prefix=copy/",
           declare_make_mirror}};
}

}  // namespace rallypoint::client::cli
