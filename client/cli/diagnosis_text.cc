#include "client/cli/diagnosis_text.h"

#include <fmt/format.h>

#include <algorithm>
#include <string_view>

#include "client/cli/text.h"

namespace rallypoint::client::cli {
namespace {

constexpr size_t kDiagnosisLineWidth = 1000;
/// A shorter part of a verdict may be the beginning of another sentence.
constexpr size_t kQuotedVerdictBytesMin = 40;

/// The texts come from workers, so they may have control characters.
void add_paragraph(std::string& out, const std::string& text, size_t width) {
  for (const std::string& line : wrap_lines(shown(text, kDiagnosisLineWidth), width)) out += line + '\n';
}

void add_stack(std::string& out, const v1::StackGroup& stack, size_t width) {
  out += '\n';
  add_paragraph(out,
                stack.workers() == 1 ? "stack of rank " + stack.ranks() + ':'
                                     : fmt::format("stack of {} ranks ({}):", stack.workers(), stack.ranks()),
                width);
  for (const std::string& line : wrap_lines(stack.text(), 0))
    out += "  " + shown(line, kDiagnosisLineWidth) + '\n';
}

/// The length of the quote with which `text` begins; 0 if there is none. A quote that was cut ends with
/// "...".
size_t quote_length(std::string_view text, std::string_view whole) {
  if (text.starts_with(whole)) return whole.size();
  constexpr std::string_view kCut = "...";
  const auto same = static_cast<size_t>(std::ranges::mismatch(text, whole).in1 - text.begin());
  const size_t cut = text.rfind(kCut, same);
  const bool is_cut =
      cut != std::string_view::npos && cut >= kQuotedVerdictBytesMin && cut + kCut.size() >= same;
  return is_cut ? cut + kCut.size() : 0;
}

}  // namespace

std::string with_location(const std::string& cause, const v1::Verdict& verdict) {
  return cause.find(verdict.location()) != std::string::npos ? cause : cause + ", at " + verdict.location();
}

std::string without_verdict(std::string text, const v1::Verdict& verdict) {
  constexpr std::string_view kClause = "; ";
  const size_t at = text.find(verdict.text().substr(0, kQuotedVerdictBytesMin));
  size_t length = at == std::string::npos ? 0 : quote_length(text.substr(at), verdict.text());
  if (length == 0) return text;
  if (text.compare(at + length - 1, 2, ". ") == 0) --length;  // This full stop also ends the sentence.
  if (text.substr(0, at).ends_with(kClause)) return text.erase(at - kClause.size(), kClause.size() + length);
  return text.replace(at, length, "see the verdict below");
}

std::string diagnosis_text(const v1::JobDetailResponse& detail, size_t width) {
  std::string out;
  const v1::Diagnosis& hang = detail.diagnosis();
  if (const v1::RoundRecord& last = detail.last_restart();
      last.has_verdict() && last.round() != hang.round()) {
    out += '\n';
    add_paragraph(out,
                  fmt::format("verdict on round {}{}: {}", last.round(),
                              last.is_final() ? "" : " (provisional)", last.verdict().text()),
                  width);
  }
  if (!detail.has_diagnosis()) return out;
  out += '\n';
  add_paragraph(out,
                fmt::format("verdict on the {}hang in round {}: {}", hang.is_suspected() ? "suspected " : "",
                            hang.round(), hang.verdict().text()),
                width);
  if (hang.nodes_heard() != hang.nodes())
    out += fmt::format("{} of {} nodes sent evidence\n", hang.nodes_heard(), hang.nodes());
  for (const v1::StackGroup& stack : hang.stacks()) add_stack(out, stack, width);
  if (hang.stacks_left_out() != 0)
    out += fmt::format("\nand {} more different stacks\n", hang.stacks_left_out());
  return out;
}

}  // namespace rallypoint::client::cli
