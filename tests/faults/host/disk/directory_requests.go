package disk

// The kernel looks each name up before it asks for a change, and refuses missing names, existing names and wrong types.

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

const notEmpty = fuse.Status(syscall.ENOTEMPTY)

// reference hands an inode to the kernel, which returns it with Forget.
func (m *mount) reference(node *inode, out *fuse.EntryOut) fuse.Status {
	m.inodes[node.id] = node
	m.lookups[node.id]++
	out.NodeId, out.Attr = node.id, attributes(node)
	out.SetEntryTimeout(cacheTimeout)
	out.SetAttrTimeout(cacheTimeout)
	return fuse.OK
}

func (m *mount) Forget(id, count uint64) {
	m.disk.mutex.Lock()
	defer m.disk.mutex.Unlock()
	if m.lookups[id] -= count; m.lookups[id] == 0 {
		delete(m.lookups, id)
		delete(m.inodes, id)
	}
}

func (m *mount) Lookup(_ <-chan struct{}, header *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	return m.inspect(header, func(parent *inode) fuse.Status {
		if child := parent.cachedNames[name]; child != nil {
			return m.reference(child, out)
		}
		return fuse.ENOENT
	})
}

func (m *mount) Create(interrupt <-chan struct{}, in *fuse.CreateIn, name string, out *fuse.CreateOut) fuse.Status {
	return m.create(interrupt, &in.InHeader, name, in.Mode|syscall.S_IFREG, &out.EntryOut)
}

func (m *mount) Mkdir(interrupt <-chan struct{}, in *fuse.MkdirIn, name string, out *fuse.EntryOut) fuse.Status {
	return m.create(interrupt, &in.InHeader, name, in.Mode|syscall.S_IFDIR, out)
}

func (m *mount) create(interrupt <-chan struct{}, header *fuse.InHeader, name string, mode uint32, out *fuse.EntryOut) fuse.Status {
	return m.change(interrupt, header, buffered, func(parent *inode) fuse.Status {
		m.disk.lastID++
		child := newInode(m.disk.lastID, mode)
		status := m.link(parent, name, child, out)
		if status.Ok() && !child.isDirectory() {
			m.openCounts[child]++
		}
		return status
	})
}

func (m *mount) Link(interrupt <-chan struct{}, in *fuse.LinkIn, name string, out *fuse.EntryOut) fuse.Status {
	return m.change(interrupt, &in.InHeader, buffered, func(parent *inode) fuse.Status {
		return m.link(parent, name, m.inodes[in.Oldnodeid], out)
	})
}

func (m *mount) link(parent *inode, name string, child *inode, out *fuse.EntryOut) fuse.Status {
	if m.disk.freePages() == 0 {
		return noSpace
	}
	m.disk.journal.link(parent, name, child)
	return m.reference(child, out)
}

func (m *mount) Unlink(interrupt <-chan struct{}, header *fuse.InHeader, name string) fuse.Status {
	return m.change(interrupt, header, buffered, func(parent *inode) fuse.Status {
		if len(parent.cachedNames[name].cachedNames) > 0 {
			return notEmpty
		}
		m.disk.journal.unlink(parent, name)
		return fuse.OK
	})
}

func (m *mount) Rmdir(interrupt <-chan struct{}, header *fuse.InHeader, name string) fuse.Status {
	return m.Unlink(interrupt, header, name)
}

func (m *mount) Rename(interrupt <-chan struct{}, in *fuse.RenameIn, oldName, newName string) fuse.Status {
	if in.Flags&^unix.RENAME_NOREPLACE != 0 {
		return fuse.EINVAL
	}
	return m.change(interrupt, &in.InHeader, buffered, func(oldParent *inode) fuse.Status {
		newParent := m.inodes[in.Newdir]
		if replaced := newParent.cachedNames[newName]; replaced != nil && len(replaced.cachedNames) > 0 {
			return notEmpty
		}
		m.disk.journal.rename(oldParent, oldName, newParent, newName)
		return fuse.OK
	})
}

func (m *mount) OpenDir(_ <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	return m.inspect(&in.InHeader, func(*inode) fuse.Status {
		m.lastHandle++
		out.Fh = m.lastHandle
		return fuse.OK
	})
}

// ReadDir continues in a copy of the names, so that a program that removes files while it lists them misses none.
func (m *mount) ReadDir(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	return m.inspect(&in.InHeader, func(directory *inode) fuse.Status {
		if in.Offset == 0 {
			m.listings[in.Fh] = nil
			for name, child := range directory.cachedNames {
				m.listings[in.Fh] = append(m.listings[in.Fh], fuse.DirEntry{Name: name, Ino: child.id, Mode: child.mode})
			}
		}
		listing := m.listings[in.Fh]
		for next := in.Offset; next < uint64(len(listing)) && out.AddDirEntry(listing[next]); {
			next++
		}
		return fuse.OK
	})
}

func (m *mount) ReleaseDir(in *fuse.ReleaseIn) {
	m.disk.mutex.Lock()
	defer m.disk.mutex.Unlock()
	delete(m.listings, in.Fh)
}

func (m *mount) FsyncDir(interrupt <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	return m.Fsync(interrupt, in)
}
