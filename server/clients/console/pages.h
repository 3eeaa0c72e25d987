// Serves the web console under /console/. Its files hold no data, so they need no login.
#pragma once

#include "server/clients/rpc/router.h"

namespace rallypoint::server {

/// Also sends browsers from / to the console. Call it after the gate has guarded the routes, so that they are
/// not asked for a password first. A route that says why the console is closed stays.
void add_console(Router& router);

}  // namespace rallypoint::server
