// The TCPStore decoder, with the bytes in one piece and again in small ones: both must read the same messages, hold no more than
// what was put in, and make requests that the worker store can answer.
#include "raft/base/check.h"
#include "rendezvous/store/worker_store.h"
#include "rendezvous/tcpstore/decoder.h"
#include "rendezvous/tcpstore/translate.h"
#include "tests/fuzz/targets.h"

namespace rallypoint::fuzz::tcpstore_target {

using namespace rallypoint::tcpstore;

namespace {

std::string run(std::string_view bytes, size_t piece, Dialect dialect, rendezvous::WorkerStore* store) {
  DecoderLimits limits;
  limits.message_bytes_max = 1 << 16;
  Decoder decoder(dialect, limits);
  std::string trace;
  for (size_t at = 0; at < bytes.size(); at += piece) {
    decoder.put(bytes.substr(at, piece));
    Message message;
    for (;;) {
      ReadView view;
      const bool is_peeked = decoder.peek_list_read(view);
      const std::vector<std::string> peeked(view.keys.begin(), view.keys.end());
      const auto got = decoder.next(message);
      RALLY_CHECK(!is_peeked || (got == Decoder::Got::kMessage && message.op == view.op && message.keys == peeked && !decoder.in_message()),
                  "peeked otherwise at", op_name(view.op));
      // Whether an old DELETE is one depends on time, so the pieces' places would show: not here.
      if (got == Decoder::Got::kUndecided) break;
      if (got == Decoder::Got::kBroken) return trace + "!";
      if (got == Decoder::Got::kMore) break;
      trace += op_name(message.op);
      for (const std::string& key : message.keys) trace += "," + key;
      for (const std::string& value : message.values) trace += "=" + value;
      trace += "#" + std::to_string(message.number) + "\n";
      if (store == nullptr || message.op == Op::kPing || message.op == Op::kCancelWait) continue;
      const Op op = message.op;
      v1::StoreRequest request = to_request(std::move(message));
      request.set_run("r");
      rendezvous::Touched touched;
      const auto answer = store->apply(rendezvous::Kind::kStoreCall, request.SerializeAsString(), {}, touched);
      v1::StoreResponse response;
      std::string out;
      if (answer.what != rendezvous::Answer::What::kDone || !answer.status.is_ok()) continue;
      RALLY_CHECK(response.ParseFromString(answer.response), "of", op_name(op));
      append_answer(out, op, response);
    }
    RALLY_CHECK(decoder.buffered() <= bytes.size(), "buffered", decoder.buffered());
  }
  return trace;
}

}  // namespace

int test_input(const uint8_t* data, size_t size) {
  if (size < 2) return 0;
  const auto dialect = static_cast<Dialect>(data[0] % 4);
  const size_t piece = 1 + data[1] % 16;
  const std::string_view bytes(reinterpret_cast<const char*>(data) + 2, size - 2);
  rendezvous::WorkerStore store;
  const std::string whole = run(bytes, bytes.size() + 1, dialect, &store);
  const std::string pieces = run(bytes, piece, dialect, nullptr);
  RALLY_CHECK(whole == pieces, "read otherwise in pieces of", piece);
  return 0;
}

const Target kTarget("tcpstore", test_input);

}  // namespace rallypoint::fuzz::tcpstore_target
