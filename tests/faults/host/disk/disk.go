// Package disk is a FUSE file system in memory that loses power, stalls, fills up, fails and flips bits on command.
// Mounting needs root, and /proc must belong to the caller's PID namespace.
package disk

import (
	"errors"
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// A Disk holds the data directory of one member. Any goroutine may use it, but calls of Close, RestorePower, Load
// and Wipe must not overlap. What the Set methods have set outlasts them.
type Disk struct {
	directory string

	mutex   sync.Mutex // guards the rest, all inodes and the tables of the mount
	mount   *mount
	root    *inode
	lastID  uint64
	journal journal
	// Errors have their own source, so that the number of calls does not change what a power loss or a flip chooses.
	random, errorRandom *rand.Rand

	// Another program holds takenPages.
	sizePages, takenPages int64

	delay        time.Duration
	stalled      bool
	full         bool
	errorRate    float64
	ignoresSyncs bool
	changed      chan struct{} // closed and replaced to wake the calls that wait
	afterStall   []func()
}

// Mount creates dir if necessary and mounts an empty disk on it.
func Mount(dir string, seed int64) (*Disk, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	d := &Disk{
		directory: dir, sizePages: defaultSizeBytes / pageBytes, changed: make(chan struct{}),
		random: rand.New(rand.NewSource(seed)), errorRandom: rand.New(rand.NewSource(^seed)),
	}
	d.format()
	if err := d.attach(); err != nil {
		return nil, err
	}
	return d, nil
}

func (d *Disk) format() {
	d.root = newInode(fuse.FUSE_ROOT_ID, syscall.S_IFDIR|0o700)
	d.root.links = 1
	d.lastID = d.root.id
	d.journal = journal{}
}

// Close unmounts the disk. Files that are still open fail with EIO. Export and UsedBytes keep working.
func (d *Disk) Close() error {
	d.CutPower()
	if err := syscall.Unmount(d.directory, syscall.MNT_DETACH); err != nil {
		return fmt.Errorf("unmount %s: %w", d.directory, err)
	}
	return nil
}

// CutPower makes all reads, changes and syncs fail with EIO, also those that are waiting.
func (d *Disk) CutPower() { d.update(func() { d.mount.powered = false }) }

// RestorePower keeps what was synced and a random part of the rest. The process that used the disk must have ended.
func (d *Disk) RestorePower() error { return d.remount(d.loseUnsynced) }

// Wipe removes all files. The process that used the disk must have ended.
func (d *Disk) Wipe() error { return d.remount(d.format) }

// remount changes the files while they are not mounted, so that nothing of them stays in the kernel's caches.
func (d *Disk) remount(change func()) error {
	if err := d.Close(); err != nil {
		return err
	}
	d.update(change)
	return d.attach()
}

func (d *Disk) loseUnsynced() {
	if !d.ignoresSyncs {
		d.journal.commit(d.journal.committed + d.random.Intn(len(d.journal.pending)+1))
	}
	links := map[*inode]uint32{}
	d.root.walk("", func(_ string, node *inode) {
		// What was written after a lost truncation is lost with it.
		if !d.ignoresSyncs && node.journalPosition <= d.journal.committed {
			node.storePart(d.random)
		}
		node.dropCache()
		links[node]++
		node.links = links[node]
	})
	d.journal = journal{}
}

// SetDelay slows down each call that waits for the device: syncs, and writes with O_DIRECT or O_SYNC.
func (d *Disk) SetDelay(delay time.Duration) { d.update(func() { d.delay = delay }) }

// SetStalled makes all changes and syncs wait. A process that waits can still be killed.
func (d *Disk) SetStalled(stalled bool) { d.update(func() { d.stalled = stalled }) }

// SetErrorRate makes this share of the writes, the syncs and the reads that miss the page cache fail with EIO.
func (d *Disk) SetErrorRate(rate float64) { d.update(func() { d.errorRate = rate }) }

// SetIgnoreSyncs makes syncs succeed without storing anything. While it is set, RestorePower returns to the files of the
// moment at which it was set. A server finds no damage in them, so only the checkers can notice the loss.
func (d *Disk) SetIgnoreSyncs(ignores bool) {
	d.update(func() {
		if ignores != d.ignoresSyncs && d.mount.powered {
			d.journal.commit(d.journal.end())
			d.root.walk("", func(_ string, node *inode) { node.sync(&d.journal) })
		}
		d.ignoresSyncs = ignores
	})
}

// update runs change under the mutex and lets all that wait look at the result.
func (d *Disk) update(change func()) {
	d.mutex.Lock()
	change()
	close(d.changed)
	d.changed = make(chan struct{})
	var due []func()
	if !d.mount.powered {
		d.afterStall = nil
	} else if !d.stalled {
		due, d.afterStall = d.afterStall, nil
	}
	d.mutex.Unlock()
	for _, action := range due {
		action()
	}
}

// ErrNoData is returned by FlipBit when no file has a bit to flip.
var ErrNoData = errors.New("the disk has no data file with written bytes")

// FlipBit durably inverts one bit in the written part of a random data file. The next read sees it; during a stall,
// the kernel may serve the old page until the stall ends.
func (d *Disk) FlipBit() (description string, err error) {
	d.update(func() {
		files := map[string]*inode{}
		d.root.walk("", func(name string, node *inode) {
			if !isTextLog(name) && len(writtenPages(node)) > 0 {
				files[name] = node
			}
		})
		if len(files) == 0 {
			err = ErrNoData
			return
		}
		name := sortedKeys(files)[d.random.Intn(len(files))]
		file, server := files[name], d.mount.server
		offset, bit := writtenOffset(file, d.random), d.random.Intn(8)
		file.cached.flip(offset, bit)
		file.stored.flip(offset, bit)
		description = fmt.Sprintf("bit %d of byte %d of %s", bit, offset, name)
		// The kernel must lock the page to drop it, and a stalled write may hold that lock.
		d.afterStall = append(d.afterStall, func() { server.InodeNotify(file.id, offset, 1) })
	})
	return description, err
}

// isTextLog recognizes the files that RocksDB writes for people and never reads. Files named *.log hold data.
func isTextLog(name string) bool {
	for _, pattern := range []string{"LOG", "LOG.old.*", "OPTIONS-*"} {
		if matches, _ := filepath.Match(pattern, filepath.Base(name)); matches {
			return true
		}
	}
	return false
}

func writtenPages(file *inode) (numbers []int64) {
	for _, number := range sortedKeys(file.cached.pages) {
		if *file.cached.pages[number] != *zeroPage {
			numbers = append(numbers, number)
		}
	}
	return numbers
}

// writtenOffset prefers the last page, where a log must tell damage from a torn write.
func writtenOffset(file *inode, random *rand.Rand) int64 {
	numbers := writtenPages(file)
	number := numbers[len(numbers)-1]
	if random.Intn(4) != 0 {
		number = numbers[random.Intn(len(numbers))]
	}
	length := int64(pageBytes)
	for file.cached.pages[number][length-1] == 0 {
		length--
	}
	return number*pageBytes + random.Int63n(length)
}

// Export copies the files, as a program sees them, to a directory on another file system. No fault affects it.
func (d *Disk) Export(dir string) (err error) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	d.root.walk(dir, func(name string, node *inode) {
		if err == nil {
			err = export(name, node)
		}
	})
	return err
}

func export(name string, node *inode) error {
	if node.isDirectory() {
		return os.MkdirAll(name, 0o755)
	}
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	defer file.Close()
	for _, number := range writtenPages(node) {
		if _, err := file.WriteAt(node.cached.pages[number][:], number*pageBytes); err != nil {
			return err
		}
	}
	return file.Truncate(node.cached.size)
}
