// The name by which LongReads knows an EngineRead.
#pragma once

#include "storage/mvcc/engine_read.h"

namespace rallypoint::mvcc {

using HistoryPrefetch = EngineRead;

}  // namespace rallypoint::mvcc
