// The light C++ API of Rallypoint, in the namespace rallypoint::light. It needs only the standard library.
#pragma once

#include "client/light/client.h"
