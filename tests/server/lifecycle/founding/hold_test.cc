// What a held member knows of its log if that cannot be read.
#include "server/lifecycle/founding/hold.h"

#include <gtest/gtest.h>

#include "server/lifecycle/directory/quarantine.h"
#include "storage/fs/disk_failure.h"
#include "storage/fs/memory_file_system.h"
#include "storage/wal/wal.h"

namespace rallypoint::server {
namespace {

TEST(ReadHold, AnErrorOfTheDiskIsNotTakenForUnknownData) {
  const Identity identity{.cluster_id = 7, .member = NodeId(3), .directory = DirectoryId(5)};
  int failures = 0;
  for (uint64_t operation = 1; operation < 100; ++operation) {
    storage::MemoryFileSystem fs;
    ASSERT_TRUE(fs.create_directories("/data").is_ok());
    ASSERT_TRUE(storage::Wal::create(fs, "/data/wal", identity.directory).is_ok());
    ASSERT_TRUE(leave_quarantine_note(fs, "/data", kOlderCopyReason, {}).is_ok());
    fs.fail_operation(operation, storage::disk_failure("read"));
    const auto hold = read_hold(fs, "/data", identity, /*reads_log=*/true);
    if (hold.is_ok())
      EXPECT_FALSE(has_data(hold->value_or(Hold()).data)) << "operation " << operation;
    else
      ++failures;
  }
  EXPECT_GT(failures, 0);
}

}  // namespace
}  // namespace rallypoint::server
