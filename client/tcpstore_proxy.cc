#include "client/tcpstore_proxy.h"

#include <boost/asio/ip/v6_only.hpp>
#include <set>

#include "client/net/tls_context.h"
#include "client/store/forwarder.h"
#include "client/store/port_guard.h"
#include "client/store/tcpstore_session.h"
#include "raft/base/reason.h"

namespace rallypoint::client {

namespace asio = boost::asio;
using asio::ip::tcp;
using boost::system::error_code;

namespace {
/// All ranks connect at once, and old clients try again only after a second. The kernel lowers this to somaxconn.
constexpr int kBacklog = 65535;
/// After an accept that failed, e.g. for want of file descriptors.
constexpr Duration kAcceptPause = Duration::millis(100);
/// To find a port that is free in IPv4 and in IPv6. After that, listen() fails.
constexpr int kFreePortTriesMax = 16;

/// Returns null if the port does not use TLS.
Result<std::shared_ptr<net::TlsContext>> make_store_tls(const TcpStoreProxy::Tls& tls) {
  const int files = !tls.cert_file.empty() + !tls.key_file.empty() + !tls.ca_file.empty();
  const int shared_keys = !tls.psk_file.empty() + !tls.psk.empty();
  if (files + shared_keys == 0) return std::shared_ptr<net::TlsContext>();
  if (!(files == 3 && shared_keys == 0) && !(files == 0 && shared_keys == 1))
    return Status::invalid_argument("TLS for the store needs either a certificate with its key and a CA, or one pre-shared key");
  net::TlsSettings settings;
  settings.cert_file = tls.cert_file;
  settings.key_file = tls.key_file;
  settings.ca_file = tls.ca_file;
  settings.psk_file = tls.psk_file;
  settings.psk = tls.psk;
  settings.psk_identity = "torch.distributed.TCPStore.psk.v1";
  settings.resume_sessions = false;  // PyTorch's client would take a ticket for the reply to its wait.
  return net::TlsContext::create(net::TlsRole::kServer, std::move(settings));
}
}  // namespace

struct TcpStoreProxy::Parts : std::enable_shared_from_this<Parts> {
  Parts(Channel& channel, Settings settings) : channel(channel), settings(std::move(settings)), first(channel.loop()), second(channel.loop()), first_pause(channel.make_timer()), second_pause(channel.make_timer()) {}

  error_code open(tcp::acceptor& acceptor, const asio::ip::address& address, uint16_t port) {
    error_code error;
    acceptor.open(address.is_v6() ? tcp::v6() : tcp::v4(), error);
    if (error) return error;
    acceptor.set_option(asio::socket_base::reuse_address(true), error);
    if (address.is_v6()) acceptor.set_option(asio::ip::v6_only(true), error);
    if (!error) acceptor.bind({address, port}, error);
    if (!error) acceptor.listen(kBacklog, error);
    error_code ignored;
    if (error) acceptor.close(ignored);
    return error;
  }
  void accept(tcp::acceptor& acceptor) {
    if (!acceptor.is_open() || !store) return;
    acceptor.async_accept([weak = weak_from_this(), &acceptor, number = begun](error_code error, tcp::socket socket) {
      const auto self = weak.lock();
      if (self == nullptr || number != self->begun || error == asio::error::operation_aborted) return;
      if (!error) {
        self->guard ? self->guard->screen(std::move(socket)) : self->take(std::move(socket));
        return self->accept(acceptor);
      }
      Timer& pause = &acceptor == &self->first ? *self->first_pause : *self->second_pause;
      pause.set(self->channel.now() + kAcceptPause, [self = self.get(), &acceptor] { self->accept(acceptor); });
      if (error == asio::error::no_descriptors)
        self->report_refusal("the agent has no file descriptor left for another worker's connection; raise 'ulimit -n'", Reason::kNone);
    });
  }
  void report_refusal(const std::string& why, Reason reason) const {
    if (settings.on_refused) settings.on_refused(why);
    if (settings.on_refused_with_reason) settings.on_refused_with_reason(why, reason);
  }
  void take(tcp::socket socket) {
    if (!store) return;  // The attempt has ended while the guard had the connection.
    if (forwarder) return forwarder->forward(std::move(socket));
    TcpStoreSession::Hooks hooks;
    hooks.on_closed = [weak = weak_from_this()](TcpStoreSession& session) {
      if (const auto self = weak.lock()) self->sessions.erase(session.shared_from_this());
    };
    hooks.on_refused = [weak = weak_from_this()](const std::string& why, Reason reason) {
      if (const auto self = weak.lock()) self->report_refusal(why, reason);
    };
    auto session = std::make_shared<TcpStoreSession>(std::move(socket), store, settings.dialect, settings.limits, std::move(hooks));
    if (bare_keys) session->use_bare_keys();
    sessions.insert(session);
    session->start(tls);
  }
  void end() {
    ++begun;
    error_code ignored;
    first.cancel(ignored);
    second.cancel(ignored);
    first_pause->cancel();
    second_pause->cancel();
    // A silent connection is left to its client, who may not bear its end; should it speak after all, its attempt is over.
    for (auto it = sessions.begin(); it != sessions.end();) {
      if ((*it)->silent()) ++it;
      else (*it)->close(), it = sessions.erase(it);
    }
    store.reset();
    forwarder.reset();
  }

  Channel& channel;
  const Settings settings;
  tcp::acceptor first, second;  ///< of IPv4 and IPv6
  const std::unique_ptr<Timer> first_pause, second_pause;
  std::shared_ptr<net::TlsContext> tls;
  std::shared_ptr<StoreCaller> store;
  std::set<std::shared_ptr<TcpStoreSession>> sessions;
  std::shared_ptr<PortGuard> guard;
  std::unique_ptr<Forwarder> forwarder;
  bool bare_keys = false;
  uint64_t state_losses = 0;  ///< of the channel, when the attempt began
  uint64_t begun = 0;  ///< times; what was accepted for an earlier one is dropped
};

Result<std::unique_ptr<TcpStoreProxy>> TcpStoreProxy::listen(Channel& channel, Settings settings) {
  const auto tls = make_store_tls(settings.tls);
  RALLY_RETURN_IF_ERROR(tls.status());
  auto parts = std::make_shared<Parts>(channel, std::move(settings));
  parts->tls = *tls;
  if (!parts->settings.knock_secret.empty())
    parts->guard = std::make_shared<PortGuard>(
        channel, parts->settings.knock_secret, [owner = parts.get()](tcp::socket socket) { owner->take(std::move(socket)); },
        [owner = parts.get()](const std::string& why) { owner->report_refusal(why, Reason::kNone); });
  const uint16_t wanted = parts->settings.port;
  const std::string& host = parts->settings.host;
  const bool everywhere = host == "*" || host == "0.0.0.0" || host == "::";
  const bool both_families = everywhere || host.empty() || host == "localhost";
  error_code error;
  asio::ip::address address = everywhere ? asio::ip::address_v4::any() : asio::ip::address_v4::loopback();
  if (!both_families) address = asio::ip::make_address(host, error);
  if (error) return Status::invalid_argument("host: '" + host + "' is no IP address; give an address of this machine, or * for all of them");
  for (int tries = 1;; ++tries) {
    error = parts->open(parts->first, address, wanted);
    if (error || !both_families) break;
    // Clients try IPv6 first. A machine may lack it, but the port must not be another program's there.
    error_code ignored;
    const auto second = everywhere ? asio::ip::address_v6::any() : asio::ip::address_v6::loopback();
    if (parts->open(parts->second, second, parts->first.local_endpoint(ignored).port()) != asio::error::address_in_use) break;
    parts->first.close(ignored);
    error = asio::error::address_in_use;
    if (wanted != 0 || tries == kFreePortTriesMax) break;
  }
  if (error)
    return Status::unavailable(address.to_string() + ":" + std::to_string(wanted) + " cannot be listened on: " + error.message() + "; choose another port, or 0 for a free one");
  return std::unique_ptr<TcpStoreProxy>(new TcpStoreProxy(std::move(parts)));
}

TcpStoreProxy::~TcpStoreProxy() {
  parts_->end();
  for (const auto& session : std::exchange(parts_->sessions, {})) session->close();
  error_code ignored;
  parts_->first.close(ignored);
  parts_->second.close(ignored);
}

uint16_t TcpStoreProxy::port() const {
  error_code ignored;
  return parts_->first.local_endpoint(ignored).port();
}

void TcpStoreProxy::begin(uint64_t attempt) {
  // A cluster that has lost its state uses the numbers of attempts again, and the cached keys are wrong then.
  const uint64_t losses = parts_->channel.state_losses();
  const bool may_repeat = std::exchange(parts_->state_losses, losses) != losses;
  if (parts_->store && parts_->store->attempt() == attempt && !may_repeat) return;
  parts_->end();
  parts_->store = std::make_shared<StoreCaller>(parts_->channel, parts_->settings.run, attempt, parts_->settings.keep && attempt == 0);
  parts_->accept(parts_->first);
  parts_->accept(parts_->second);
}

void TcpStoreProxy::use_bare_keys() { parts_->bare_keys = true; }
void TcpStoreProxy::forward_to(uint16_t port) { parts_->forwarder = std::make_unique<Forwarder>(port); }
void TcpStoreProxy::end() { parts_->end(); }
size_t TcpStoreProxy::connections() const { return parts_->sessions.size(); }

}  // namespace rallypoint::client
