package disk

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"
)

func setUpPages(t *testing.T, count int64) fixture {
	f := setUp(t)
	f.SetSize(count * pageBytes)
	return f
}

func pagesOfText(count int) string { return strings.Repeat("x", count*pageBytes) }

func (f fixture) statfs() (result syscall.Statfs_t) {
	f.must(syscall.Statfs(f.directory, &result))
	return result
}

func (f fixture) expectFreePages(count uint64) {
	f.t.Helper()
	f.expect(f.statfs().Bavail, count)
}

func TestAWriteBeyondTheSizeStoresWhatFits(t *testing.T) {
	f := setUpPages(t, 10)
	file := f.createSynced("a", pagesOfText(4))
	f.expect(f.statfs().Blocks, uint64(10))
	f.expectError(syscall.Fallocate(int(file.Fd()), 0, 0, 11*pageBytes), syscall.ENOSPC)
	f.expectFreePages(6)
	f.must(syscall.Fallocate(int(file.Fd()), 0, 0, 6*pageBytes))
	f.expectFreePages(4)
	f.expectError(write(file, 100, pagesOfText(12)), syscall.ENOSPC)
	f.expect(f.read(file.Name()), pagesOfText(10))
	f.expectFreePages(0)
	f.must(file.Truncate(pageBytes + 1))
	f.expectFreePages(8)
}

func TestAFileCountsOnceUntilItIsRemovedAndClosed(t *testing.T) {
	f := setUpPages(t, 10)
	file := f.createSynced("a", pagesOfText(4))
	f.must(os.Link(f.path("a"), f.path("b")))
	f.must(os.Link(f.path("a"), f.path("c")))
	for _, name := range []string{"a", "b", "c"} {
		f.expectFreePages(6)
		f.must(os.Remove(f.path(name)))
	}
	f.expectFreePages(6)
	f.must(file.Close())
	// The kernel reports a close in the background.
	for start := time.Now(); f.statfs().Bavail != 10 && time.Since(start) < 10*time.Second; {
	}
	f.expectFreePages(10)
}

func TestTakenSpaceOutlastsAPowerLossAndDoesNotGrow(t *testing.T) {
	f := setUpPages(t, 10)
	f.createSynced("a", pagesOfText(4))
	giveBack := f.TakeSpace(pageBytes)
	f.must(f.RestorePower())
	f.expectFreePages(1)
	f.must(os.Remove(f.path("a")))
	f.expectFreePages(5)
	giveBack()
	f.expectFreePages(10)
}
