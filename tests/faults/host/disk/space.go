package disk

// Only the pages of files take space. Preallocated pages count and holes do not. A file counts once, however many
// names it has, and until it has lost its last name and is closed.

// No test fills a disk of this size.
const defaultSizeBytes = 64 << 30

// SetSize sets the capacity. Calls that need more fail with ENOSPC.
func (d *Disk) SetSize(bytes int64) { d.update(func() { d.sizePages = bytes / pageBytes }) }

// SetFull acts as another program that keeps writing: it takes all free space, and all that becomes free.
// Written and preallocated pages can still be written.
func (d *Disk) SetFull(full bool) { d.update(func() { d.full = full }) }

// TakeSpace acts as another program that writes one file, and leaves at most the given space free.
func (d *Disk) TakeSpace(leftBytes int64) (giveBack func()) {
	var taken int64
	d.update(func() {
		if excess := d.freePages() - leftBytes/pageBytes; excess > 0 {
			taken = excess
		}
		d.takenPages += taken
	})
	return func() { d.update(func() { d.takenPages -= taken }) }
}

// UsedBytes returns the space of the files, without what another program has taken.
func (d *Disk) UsedBytes() int64 {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	return d.usedPages() * pageBytes
}

// FreeBytes returns what statfs reports.
func (d *Disk) FreeBytes() int64 {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	return d.freePages() * pageBytes
}

func (d *Disk) usedPages() int64 {
	pages := d.root.treePages(map[*inode]bool{})
	for file := range d.mount.openCounts {
		if file.links == 0 {
			pages += file.usedPages
		}
	}
	return pages
}

// freePages is also 0 if the files exceed the size, as they may after Load or when a power loss undoes a removal.
func (d *Disk) freePages() int64 {
	if free := d.sizePages - d.takenPages - d.usedPages(); free > 0 && !d.full {
		return free
	}
	return 0
}

// treePages notes the files with several names in counted. It runs for each write, for which walk is too slow.
func (n *inode) treePages(counted map[*inode]bool) int64 {
	if n.links > 1 {
		if counted[n] {
			return 0
		}
		counted[n] = true
	}
	pages := n.usedPages
	for _, child := range n.cachedNames {
		pages += child.treePages(counted)
	}
	return pages
}

func (n *inode) isHole(number int64) bool {
	return number >= n.reservedPages && n.cached.pages[number] == nil
}

// fittingBytes returns how much of the range can be written with so many new pages.
func (n *inode) fittingBytes(offset, length, freePages int64) int64 {
	for next := offset; next < offset+length; next += pageBytes - next%pageBytes {
		if n.isHole(next / pageBytes) {
			if freePages--; freePages < 0 {
				return next - offset
			}
		}
	}
	return length
}

func (n *inode) recountPages() {
	n.usedPages = n.reservedPages
	for number := range n.cached.pages {
		if number >= n.reservedPages {
			n.usedPages++
		}
	}
}
