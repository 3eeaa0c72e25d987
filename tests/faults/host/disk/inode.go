package disk

import (
	"maps"
	"math/rand"
	"path"
	"slices"
	"syscall"
	"time"
)

// An inode is a file or a directory in two versions. Programs see the cached one; the stored one survives a power loss.
type inode struct {
	id       uint64
	mode     uint32
	links    uint32
	modified time.Time
	// A sync of this inode commits the journal up to this position.
	journalPosition int

	cachedNames, storedNames map[string]*inode

	cached, stored contents
	dirty          map[int64]writeKind // the pages that the next sync stores
	reservedPages  int64               // fallocate has given space to all pages below this number
	usedPages      int64               // the number of pages that are reserved or in cached
}

type writeKind int

const (
	buffered writeKind = iota // waits in the page cache
	direct                    // waits in the volatile cache of the device
)

func newInode(id uint64, mode uint32) *inode {
	return &inode{
		id: id, mode: mode, modified: time.Now(),
		cachedNames: map[string]*inode{}, storedNames: map[string]*inode{},
		cached: contents{pages: map[int64]*page{}}, stored: contents{pages: map[int64]*page{}},
		dirty: map[int64]writeKind{},
	}
}

func (n *inode) isDirectory() bool { return n.mode&syscall.S_IFMT == syscall.S_IFDIR }

// walk visits n and then everything below it, in the order of the names.
func (n *inode) walk(name string, visit func(name string, node *inode)) {
	visit(name, n)
	for _, child := range sortedKeys(n.cachedNames) {
		n.cachedNames[child].walk(path.Join(name, child), visit)
	}
}

func (n *inode) write(offset int64, data []byte, kind writeKind) {
	for number := offset / pageBytes; number < pageCount(offset+int64(len(data))); number++ {
		if n.isHole(number) {
			n.usedPages++
		}
		n.dirty[number] = kind
	}
	n.cached.write(offset, data)
	n.modified = time.Now()
}

func (n *inode) truncate(size int64, journal *journal) {
	if size <= n.cached.size && pageCount(size) < n.reservedPages {
		n.reservedPages = pageCount(size)
	}
	if size < n.cached.size {
		journal.add(func() { n.stored.resize(size) }, n)
	}
	n.cached.resize(size)
	n.recountPages()
	for number := range n.dirty {
		if number >= pageCount(size) {
			delete(n.dirty, number)
		}
	}
}

func (n *inode) sync(journal *journal) {
	journal.commit(n.journalPosition)
	for number := range n.dirty {
		n.stored.pages[number] = n.cached.page(number)
	}
	n.dirty = map[int64]writeKind{}
	n.stored.size = n.cached.size
}

// failSync does what Linux does when it cannot write pages back: they stay readable, but no later sync stores them
// unless they are written again. This happens to all pages or to about half of them. Direct writes are not in the page cache.
func (n *inode) failSync(random *rand.Rand) {
	all := random.Intn(2) == 0
	for _, number := range sortedKeys(n.dirty) {
		if n.dirty[number] == buffered && (all || random.Intn(2) == 0) {
			delete(n.dirty, number)
		}
	}
}

// storePart stores none, all, the first or any of the unsynced sectors, as a power loss does.
func (n *inode) storePart(random *rand.Rand) {
	size := n.cached.size
	keeps := func() bool { return true }
	switch random.Intn(4) {
	case 0:
		return
	case 1:
		left := random.Intn(len(n.dirty)*pageBytes/sectorBytes + 1)
		keeps = func() bool { left--; return left >= 0 }
		size = random.Int63n(size-n.stored.size+1) + n.stored.size
		if size -= size % sectorBytes; size < n.stored.size {
			size = n.stored.size
		}
	case 2:
		keeps = func() bool { return random.Intn(2) == 0 }
	}
	for _, number := range sortedKeys(n.dirty) {
		torn := *n.stored.page(number)
		for start := 0; start < pageBytes; start += sectorBytes {
			if keeps() {
				copy(torn[start:start+sectorBytes], n.cached.page(number)[start:])
			}
		}
		n.stored.pages[number] = &torn
	}
	n.stored.resize(size)
}

func (n *inode) dropCache() {
	n.cachedNames = clone(n.storedNames)
	n.cached = contents{n.stored.size, clone(n.stored.pages)}
	n.dirty = map[int64]writeKind{}
	n.journalPosition = 0
	n.recountPages()
}

// sortedKeys keeps Go's random order of maps away from the choices that the seed makes.
func sortedKeys[Key int64 | string, Value any](values map[Key]Value) []Key {
	return slices.Sorted(maps.Keys(values))
}

func clone[Key comparable, Value any](values map[Key]Value) map[Key]Value {
	result := make(map[Key]Value, len(values))
	maps.Copy(result, values)
	return result
}
