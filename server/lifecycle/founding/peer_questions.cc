#include "server/lifecycle/founding/peer_questions.h"

#include "server/common/config/options.h"
#include "server/coordination/transport/cluster_query.h"

namespace rallypoint::server {

Survey take_survey(const Questions& questions, const MemberTls& tls,
                   const std::function<bool()>& should_give_up) {
  if (questions.urls.empty()) return {};
  std::vector<HostPort> endpoints;
  for (const std::string& text : questions.urls) {
    const Result<Url> url = Url::parse(text);
    endpoints.push_back(url.is_ok() ? url->host_port() : text);
  }
  Survey survey;
  for (const Result<Bytes>& bytes :
       ask_members(endpoints, questions.join_request, questions.timeout, tls, should_give_up)) {
    PeerAnswer& one = survey.emplace_back(PeerAnswer{questions.urls[survey.size()], bytes.status(), {}});
    if (!bytes.is_ok() || one.answer.ParseFromArray(bytes->data(), static_cast<int>(bytes->size()))) continue;
    one.answer.Clear();
    one.status = Status::failed_precondition(one.url + ": its answer is malformed");
  }
  return survey;
}

}  // namespace rallypoint::server
