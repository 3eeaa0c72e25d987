#include "rendezvous/row_hash.h"

#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/wire_format_lite.h>

#include <initializer_list>

#include "rendezvous/counted_bytes.h"
#include "rendezvous/job.pb.h"
#include "rendezvous/job_status.pb.h"
#include "rendezvous/rendezvous.pb.h"

namespace rallypoint::rendezvous {
namespace {

using google::protobuf::internal::WireFormatLite;

constexpr uint64_t set_of(std::initializer_list<int> fields) {
  uint64_t set = 0;
  for (const int field : fields) set |= uint64_t{1} << field;
  return set;
}

/// By the table: the first two bytes of the key (rendezvous/run/run_book.h, rendezvous/job/job_book.h).
uint64_t text_fields(std::string_view table) {
  if (table == "rr")
    return set_of({v1::Run::kCauseFieldNumber, v1::Run::kClosedByFieldNumber, v1::Run::kEndedCauseFieldNumber,
                   v1::Run::kEndedVerdictFieldNumber, v1::Run::kSaveCauseFieldNumber,
                   v1::Run::kSaveFailureFieldNumber});
  if (table == "rm") return set_of({v1::Member::kGoneReasonFieldNumber, v1::Member::kDecisionFieldNumber});
  if (table == "ro") return set_of({v1::Round::kDecisionsFieldNumber});
  if (table == "jj") return set_of({v1::Job::kCauseFieldNumber});
  if (table == "je") return set_of({v1::JobEvent::kCauseFieldNumber});
  if (table == "jr")
    return set_of({v1::RoundRecord::kCauseFieldNumber, v1::RoundRecord::kErrorFieldNumber,
                   v1::RoundRecord::kVerdictFieldNumber});
  if (table == "ji") return set_of({v1::InquiryState::kSuspicionFieldNumber});
  if (table == "jd") return set_of({v1::Diagnosis::kVerdictFieldNumber, v1::Diagnosis::kStacksFieldNumber});
  return 0;
}

template <class Row>
Row row_with_texts(std::string_view value) {
  Row row;
  row.ParseFromArray(value.data(), static_cast<int>(value.size()));  // Its book reports a malformed row.
  return row;
}

uint64_t counted_diagnosis_bytes(const v1::Diagnosis& diagnosis) {
  uint64_t bytes = diagnosis.has_verdict() ? kMainRowBytes : 0;
  for (const v1::StackGroup& stack : diagnosis.stacks()) bytes += stack.text().size();
  return bytes;
}

}  // namespace

uint64_t counted_text_bytes(std::string_view key, std::string_view value) {
  const std::string_view table = key.substr(0, 2);
  if (table == "je") return counted_cause_bytes(row_with_texts<v1::JobEvent>(value));
  if (table == "jr") return 3 * kRoundRowBytes;  // for its cause, error and verdict
  if (table == "jd") return counted_diagnosis_bytes(row_with_texts<v1::Diagnosis>(value));
  if (table == "ji") return counted_diagnosis_bytes(row_with_texts<v1::InquiryState>(value).suspicion());
  return 0;
}

std::string without_texts(std::string_view key, std::string_view value) {
  const uint64_t texts = text_fields(key.substr(0, 2));
  if (texts == 0) return std::string(value);
  google::protobuf::io::CodedInputStream fields(reinterpret_cast<const uint8_t*>(value.data()),
                                                static_cast<int>(value.size()));
  std::string data;
  for (int begin = 0; const uint32_t tag = fields.ReadTag(); begin = fields.CurrentPosition()) {
    WireFormatLite::SkipField(&fields, tag);
    // Processors take the count of a shift modulo 64, and the hashes of earlier releases depend on that.
    if ((texts >> (WireFormatLite::GetTagFieldNumber(tag) % 64) & 1) == 0)
      data += value.substr(static_cast<size_t>(begin), static_cast<size_t>(fields.CurrentPosition() - begin));
  }
  return data;
}

}  // namespace rallypoint::rendezvous
