// Packs the console and the report of one job into one HTML file, which needs no server. Pure.
#pragma once

#include <string>
#include <string_view>

namespace rallypoint::server {

/// Takes the JSON of client/cli/job_report.h. Returns an empty text in a build without the console.
std::string report_page(std::string_view json);

}  // namespace rallypoint::server
