#include "tests/bench/v3_own_client.h"

#include <boost/asio/io_context.hpp>

#include "client/channel.h"

namespace rallypoint::bench {
namespace {

class OwnStream final : public Stream {
 public:
  explicit OwnStream(std::shared_ptr<client::Stream> stream) : stream_(std::move(stream)) {}
  void send(const google::protobuf::MessageLite& message) override { stream_->send(message.SerializeAsString()); }

 private:
  std::shared_ptr<client::Stream> stream_;
};

class OwnClient final : public Client {
 public:
  OwnClient(const std::vector<std::string>& endpoints, size_t connections, client::ChannelOptions options, bool once) : once_(once) {
    // A server that stalls is measured, and not left.
    options.call_timeout = options.keepalive = options.keepalive_timeout = Duration::seconds(60);
    for (size_t i = 0; i < connections; ++i) {
      options.endpoints = {endpoints[i % endpoints.size()]};
      channels_.push_back(std::make_unique<client::Channel>(loop_, options));
    }
  }
  void call(size_t connection, const std::string& path, const google::protobuf::MessageLite& request, Receiver& receiver) override {
    channels_[connection % channels_.size()]->call(path, request.SerializeAsString(), {.once = once_}, [&receiver](const Status& status, const std::string& response) {
      if (status.is_ok()) receiver.on_message(response);
      else receiver.on_failure(status.message());
    });
  }
  std::unique_ptr<Stream> open(size_t connection, const std::string& path, Receiver& receiver) override {
    client::StreamHandlers handlers;
    handlers.on_message = [&receiver](std::string_view message) { receiver.on_message(message); };
    handlers.on_end = [&receiver](const Status& status) { if (status.code() != Code::kCancelled) receiver.on_failure(status.message()); };
    return std::make_unique<OwnStream>(channels_[connection % channels_.size()]->open(path, {}, {}, std::move(handlers)));
  }
  bool turn(std::chrono::milliseconds patience) override {
    loop_.restart();
    return loop_.run_one_for(patience) != 0;
  }

 private:
  const bool once_;
  boost::asio::io_context loop_{1};
  std::vector<std::unique_ptr<client::Channel>> channels_;
};

}  // namespace

std::unique_ptr<Client> make_own_client(const std::vector<std::string>& endpoints, size_t connections,
                                        const client::TlsOptions& tls, const client::Credentials& credentials, bool once) {
  return std::make_unique<OwnClient>(endpoints, connections, client::ChannelOptions{.tls = tls, .credentials = credentials}, once);
}

}  // namespace rallypoint::bench
