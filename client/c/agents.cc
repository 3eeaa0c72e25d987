// The C interface: agents and their TCPStore ports.
#include <array>
#include <map>
#include <utility>

#include "client/c/handles.h"
#include "client/rendezvous_client.h"
#include "client/tcpstore_proxy.h"
#include "raft/base/json_string.h"
#include "raft/base/reason.h"

using namespace rallypoint;
using namespace rallypoint::client;
using namespace rallypoint::client::binding;

struct rp_agent {
  rp_client* client = nullptr;
  OperationPointer news = std::make_shared<Operation>();  ///< Its messages are JSON.
  std::unique_ptr<RendezvousClient> session;
};

struct rp_store {
  static constexpr size_t kErrorsMax = 16;  ///< Further reasons are dropped.

  rp_client* client = nullptr;
  std::unique_ptr<TcpStoreProxy> proxy;
  std::shared_ptr<std::map<std::string, Reason>> errors =
      std::make_shared<std::map<std::string, Reason>>();  ///< Only the loop uses it.
};

namespace {

std::string news_as_json(const RendezvousClient::News& news, const RendezvousClient& session) {
  using What = RendezvousClient::News::What;
  static constexpr std::array kNames = {"joined", "refused",   "newcomers", "broken", "closed",
                                        "lost",   "suspended", "resumed",   "save",   "note"};
  std::string text = "{\"what\":" + json_quoted(kNames.at(static_cast<size_t>(news.what)));
  const auto add = [&text](const char* name, const std::string& json) {
    text += "," + json_quoted(name) + ":" + json;
  };
  add("code", std::to_string(static_cast<int>(news.status.code())));
  add("text", json_quoted(news.what == What::kRefused ? news.status.message() : news.text));
  add("culprit", json_quoted(news.culprit));
  add("count", std::to_string(news.count));
  add("deferred", news.deferred ? "true" : "false");
  add("by_server", news.by_server ? "true" : "false");
  if (news.status.reason() != Reason::kNone) add("reason", json_quoted(reason_name(news.status.reason())));
  if (news.what == What::kJoined) add("round", to_json(session.round()));
  return text + "}";
}

void begin_action(rp_agent& agent, std::string_view action, const char* arguments,
                  const std::function<void(Result<v1::RunResponse>)>& done) {
  std::string reason;
  bool finished = false, healthy = false, succeeded = false;
  Duration promised, valid;
  const Status status = read_arguments(arguments, "arguments",
                                       {{"reason", &reason},
                                        {"finished", &finished},
                                        {"healthy", &healthy},
                                        {"succeeded", &succeeded},
                                        {"for_ms", &promised},
                                        {"valid_ms", &valid}},
                                       UnknownNames::kIgnore);
  if (!status.is_ok()) return done(status);
  RendezvousClient& session = *agent.session;
  if (action == "leave") return session.leave(reason, finished, done);
  if (action == "fail") return session.fail(reason, done);
  if (action == "promise") return session.promise(promised, reason, done);
  if (action == "health") return session.health(healthy, reason, valid, done);
  if (action == "close") return session.close(reason, succeeded, done);
  if (action == "reopen") return session.reopen(done);
  if (action == "describe") return session.describe(done);
  if (action != "stop")
    return done(Status::invalid_argument(
        json_quoted(action) + " is not one of leave, fail, promise, health, close, reopen, describe, stop"));
  session.stop();
  agent.news->inbox.end(Status(Code::kCancelled, "stopped"));
  done(v1::RunResponse());
}

rp_store* open_store(rp_client* client, TcpStoreProxy::Settings settings, int64_t port, char** out) {
  if (port < 0 || port > UINT16_MAX)
    return return_null(Status::invalid_argument("port: " + std::to_string(port) + "; 0 to 65535 are allowed"),
                       out);
  auto store = std::make_unique<rp_store>();
  store->client = client;
  settings.port = static_cast<uint16_t>(port);
  settings.on_refused_with_reason = [errors = store->errors](const std::string& why, Reason reason) {
    if (errors->size() < rp_store::kErrorsMax) errors->emplace(why, reason);
  };
  Status status;
  client->loop.run([&] {
    auto proxy = TcpStoreProxy::listen(*client->channel, std::move(settings));
    status = proxy.status();
    if (proxy.is_ok()) store->proxy = std::move(*proxy);
  });
  if (!status.is_ok()) return return_null(status, out);
  *out = nullptr;
  return store.release();
}

}  // namespace

rp_agent* rp_agent_open(rp_client* client, const char* settings, char** out) {
  RendezvousClient::Settings parsed;
  int64_t rounds_max = 0;
  const Status status = read_arguments(settings, "settings",
                                       {{"run", &parsed.run},
                                        {"node", MessageAndText{&parsed.node, "host", &parsed.host}},
                                        {"config", &parsed.config},
                                        {"job_key", &parsed.job_key},
                                        {"command_key", &parsed.command_key},
                                        {"sort_name", &parsed.sort_name},
                                        {"runs_with_peers", &parsed.runs_with_peers},
                                        {"dialect", &parsed.dialect},
                                        {"facts", &parsed.facts},
                                        {"take_over", &parsed.take_over},
                                        {"members", &parsed.members},
                                        {"fenced", &parsed.fenced},
                                        {"resumable", &parsed.resumable},
                                        {"notes", &parsed.notes},
                                        {"agrees_on_saves", &parsed.agrees_on_saves},
                                        {"max_rounds_without_step", &rounds_max}});
  if (!status.is_ok()) return return_null(status, out);
  if (rounds_max < 0 || rounds_max > 100)
    return return_null(Status::invalid_argument("max_rounds_without_step: " + std::to_string(rounds_max) +
                                                "; 0 to 100 are allowed"),
                       out);
  parsed.max_rounds_without_step = static_cast<uint32_t>(rounds_max);
  auto* agent = new rp_agent;
  agent->client = client;
  client->loop.run([&] {
    if (parsed.node.incarnation() == 0) parsed.node.set_incarnation(RendezvousClient::new_incarnation());
    const auto on_news = [agent](const RendezvousClient::News& news) {
      agent->news->inbox.put(news_as_json(news, *agent->session));
    };
    agent->session = std::make_unique<RendezvousClient>(*client->channel, std::move(parsed), on_news);
    agent->news->stop = [agent] { agent->session->stop(); };
    client->operations.insert(agent->news);
  });
  *out = nullptr;
  return agent;
}

void rp_agent_join(rp_agent* agent, double timeout_s) {
  agent->client->loop.run([&] { agent->session->join(to_duration(timeout_s)); });
}

int rp_agent_next(rp_agent* agent, double timeout_s, char** out) {
  const Inbox::Item item = agent->news->inbox.take(timeout_s);
  if (item.message) return return_text(*item.message, out);
  *out = copy_out(item.end ? "stopped" : "");
  return item.end ? RP_END : RP_TIMEOUT;
}

int rp_agent_do(rp_agent* agent, const char* action, const char* arguments, double timeout_s, char** out) {
  const auto answer = std::make_shared<Inbox>();
  const auto done = [answer](const Result<v1::RunResponse>& result) {
    answer->end(result.status(), result.is_ok() ? std::optional(to_json(*result)) : std::nullopt);
  };
  agent->client->loop.run([&] { begin_action(*agent, action, arguments, done); });
  const Inbox::Item item = answer->take(timeout_s > 0 ? timeout_s : -1);
  if (item.message) return return_text(*item.message, out);
  return return_code(
      item.end.value_or(Status(Code::kDeadlineExceeded, std::string(action) + ": no answer in time")), out);
}

void rp_agent_close(rp_agent* agent) {
  agent->client->loop.run([agent] {
    agent->client->operations.erase(agent->news);
    agent->session.reset();
  });
  delete agent;
}

rp_store* rp_store_listen(rp_client* client, const char* run, int port, char** out) {
  return rp_store_listen_on(client, run, "", port, out);
}

rp_store* rp_store_listen_on(rp_client* client, const char* run, const char* host, int port, char** out) {
  TcpStoreProxy::Settings settings;
  settings.run = run;
  settings.host = host == nullptr ? "" : host;
  return open_store(client, std::move(settings), port, out);
}

rp_store* rp_store_open(rp_client* client, const char* settings, char** out) {
  TcpStoreProxy::Settings parsed;
  int64_t port = 0;
  const Status status = read_arguments(settings, "settings",
                                       {{"run", &parsed.run},
                                        {"host", &parsed.host},
                                        {"port", &port},
                                        {"keep", &parsed.keep},
                                        {"knock_secret", &parsed.knock_secret},
                                        {"cert_file", &parsed.tls.cert_file},
                                        {"key_file", &parsed.tls.key_file},
                                        {"ca_file", &parsed.tls.ca_file},
                                        {"psk", &parsed.tls.psk},
                                        {"psk_file", &parsed.tls.psk_file}});
  if (!status.is_ok()) return return_null(status, out);
  return open_store(client, std::move(parsed), port, out);
}

char* rp_store_errors(rp_store* store) {
  std::string lines;
  store->client->loop.run([&] {
    for (const auto& [why, reason] : std::exchange(*store->errors, {})) lines += why + "\n";
  });
  return copy_out(lines);
}

char* rp_store_refusals(rp_store* store) {
  std::string items;
  store->client->loop.run([&] {
    for (const auto& [why, reason] : std::exchange(*store->errors, {})) {
      if (!items.empty()) items += ',';
      items += "{\"message\":" + json_quoted(why) + ",\"reason\":" + json_quoted(reason_name(reason)) + "}";
    }
  });
  return copy_out("[" + items + "]");
}

int rp_store_port(rp_store* store) {
  return store->proxy->port();
}

void rp_store_begin(rp_store* store, uint64_t attempt) {
  store->client->loop.run([&] { store->proxy->begin(attempt); });
}

void rp_store_forward(rp_store* store, int port) {
  store->client->loop.run([&] { store->proxy->forward_to(static_cast<uint16_t>(port)); });
}

void rp_store_end(rp_store* store) {
  store->client->loop.run([store] { store->proxy->end(); });
}

void rp_store_use_bare_keys(rp_store* store) {
  store->client->loop.run([store] { store->proxy->use_bare_keys(); });
}

void rp_store_close(rp_store* store) {
  store->client->loop.run([store] { store->proxy.reset(); });
  delete store;
}
