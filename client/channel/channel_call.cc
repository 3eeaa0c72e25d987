#include "client/channel/channel_call.h"

#include <algorithm>
#include <utility>

#include "client/channel/dispatcher.h"

namespace rallypoint::client {

void ChannelCall::on_message(std::string_view message) {
  if (kind != Kind::kStream) {
    response.emplace(message);
  } else if (const auto running = handlers; running && running->on_message) {
    dispatcher.dialer().note_answer(connection.get());
    running->on_message(message);  // This may destroy the channel, and the call with it.
  }
}

void ChannelCall::on_end(End end) {
  dispatcher.on_try_ended(*this, std::move(end));
}

bool ChannelCall::open_on(const std::shared_ptr<Connection>& target, Metadata metadata, Instant now) {
  metadata.insert(metadata.begin(), options.metadata.begin(), options.metadata.end());
  if (!options.idempotency_key.empty())
    metadata.emplace_back("rallypoint-idempotency-key", options.idempotency_key);
  if (session_call) {
    metadata.emplace_back("rallypoint-answered-below", std::to_string(session_call->answered_below()));
    if (first_sent)
      metadata.emplace_back("rallypoint-first-sent-ms-ago",
                            std::to_string((now - *first_sent).us / 1000 + 1));
  }
  const Duration timeout = deadline ? std::max(Duration::micros(1), *deadline - now) : Duration();
  const bool is_complete = kind != Kind::kStream || (is_sending_closed && unsent_messages.empty());
  stream = target->open(method, metadata, timeout, request, is_complete, *this);
  if (stream == 0) return false;
  connection = target;
  last_sent = now;
  if (!first_sent) first_sent = now;
  for (const std::string& message : std::exchange(unsent_messages, {})) connection->send(stream, message);
  if (is_sending_closed && !is_complete) connection->finish_sending(stream);
  return true;
}

void ChannelCall::send_message(std::string message) {
  if (is_sending_closed) return;
  if (connection) return connection->send(stream, message);
  unsent_messages.push_back(std::move(message));
}

void ChannelCall::close_sending() {
  if (!std::exchange(is_sending_closed, true) && connection) connection->finish_sending(stream);
}

void ChannelCall::deliver() {
  if (is_cancelled) return;
  if (handlers && handlers->on_end) handlers->on_end(status);
  if (done) done(status, std::move(response).value_or(std::string()));
}

}  // namespace rallypoint::client
