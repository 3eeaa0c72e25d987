#include "server/config/service_options.h"

#include "raft/base/option_text.h"
#include "server/config/file_options.h"

namespace rallypoint::server {

bool closes_service(std::string_view option, std::string_view value) {
  value = option_text::trim(value);
  if (option == "enable-grpc-gateway" || option == "enable-v2")
    return !option_text::parse_bool(value).value_or(true);
  // From the stage write-only on, etcd serves no v2 API.
  if (option == "v2-deprecation") return value.starts_with("write-only") || value == "gone";
  if (option == "max-learners" || option == "experimental-max-learners")
    return option_text::parse_signed(value).value_or(1) <= 0;
  return option == "proxy" && value == "readonly";
}

void take_service_options(const OptionValues& values, Options& options, OptionError& mistake,
                          std::vector<std::string>& warnings) {
  const auto closes = [&](const std::string& option) {
    return closes_service(option, text_value(values, option));
  };
  take_flag(values, "anonymous-metrics", options.anonymous_metrics, mistake);
  if (options.anonymous_metrics && options.listen_metrics_urls.empty())
    warnings.emplace_back(
        "--anonymous-metrics has no effect, because it opens only --listen-metrics-urls; set that option "
        "too");

  take_flag(values, "enable-grpc-gateway", options.serves_gateway, mistake);
  options.serves_v2 = !closes("v2-deprecation");
  take_flag(values, "enable-v2", options.serves_v2, mistake);
  if (options.serves_v2 && closes("v2-deprecation"))
    warnings.emplace_back(
        "--v2-deprecation is ignored, because --enable-v2 asks for the v2 API; remove one of them");
  if (!options.serves_v2)
    warnings.push_back(std::string(closes("enable-v2") ? "--enable-v2=false" : "--v2-deprecation") +
                       " closes the v2 API, which torchrun's backends etcd and etcd-v2 need");

  for (const std::string option : {"experimental-max-learners", "max-learners"}) {
    const std::string text = text_value(values, option);
    if (!text.empty()) options.adds_learners = !closes(option);
    if (!text.empty() && text != "1" && options.adds_learners)
      warnings.push_back("--" + option + ": \"" + text +
                         "\" is not one of 0, 1; a cluster has at most 1 learner");
  }

  // etcd also ignores the option if the data directory is that of a member.
  if (closes("proxy") && !has_member_data(options.data_dir))
    mistake.set(
        "--proxy: \"readonly\" asks for a proxy that refuses writes, but this process would be a member that "
        "takes "
        "them; remove the option, and give the clients a role that can only read");
}

}  // namespace rallypoint::server
