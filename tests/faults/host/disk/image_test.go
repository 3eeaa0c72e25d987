package disk

import (
	"os"
	"testing"
)

func TestAnImageKeepsItsMomentOnAnyDiskAndSurvivesPowerLosses(t *testing.T) {
	original, other := setUp(t), setUp(t)
	file := original.createSynced("a", "old")
	original.must(write(file, 3, " and unsynced"))
	original.must(os.Link(original.path("a"), original.path("b")))
	image := original.Image()
	original.must(write(file, 0, "new"))
	original.createSynced("c", "later")

	for _, f := range []fixture{other, original, other} {
		f.must(f.Load(image))
		f.must(f.RestorePower())
		f.expect(f.names(), "ab")
		f.expect(f.read(f.path("a")), "old and unsynced")
		f.createSynced("d", "another file")
		f.createSynced("a", "linked")
		f.must(f.RestorePower())
		f.expect(f.read(f.path("b")), "linked")
	}
}
