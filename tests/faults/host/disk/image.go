package disk

// An Image holds the files of a disk at one moment, like the snapshot of a virtual machine. It never changes.
type Image struct {
	root   *inode
	lastID uint64
}

// Image copies the files as a program sees them. No fault affects it, and a process may be using the disk.
func (d *Disk) Image() Image {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	return Image{d.root.durableCopy(map[*inode]*inode{}), d.lastID}
}

// Load durably replaces all files with those of an image of any disk. The process that used the disk must have ended.
func (d *Disk) Load(image Image) error {
	return d.remount(func() {
		d.root, d.lastID, d.journal = image.root.durableCopy(map[*inode]*inode{}), image.lastID, journal{}
	})
}

// durableCopy keeps hard links by noting each inode's copy in copies.
func (n *inode) durableCopy(copies map[*inode]*inode) *inode {
	if copied := copies[n]; copied != nil {
		return copied
	}
	copied := newInode(n.id, n.mode)
	copies[n] = copied
	copied.links, copied.modified, copied.reservedPages = n.links, n.modified, n.reservedPages
	copied.stored = contents{n.cached.size, clone(n.cached.pages)}
	for name, child := range n.cachedNames {
		copied.storedNames[name] = child.durableCopy(copies)
	}
	copied.dropCache()
	return copied
}
