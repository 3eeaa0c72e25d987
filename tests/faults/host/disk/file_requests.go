package disk

import (
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

const (
	// All changes pass through the kernel, so the names and attributes that it caches stay right.
	cacheTimeout = time.Hour
	noSpace      = fuse.Status(syscall.ENOSPC)
)

func attributes(node *inode) fuse.Attr {
	result := fuse.Attr{
		Ino: node.id, Mode: node.mode, Nlink: node.links,
		Size: uint64(node.cached.size), Blocks: uint64(node.usedPages * pageBytes / sectorBytes), Blksize: pageBytes,
	}
	result.SetTimes(&node.modified, &node.modified, &node.modified)
	return result
}

func (m *mount) GetAttr(_ <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	return m.inspect(&in.InHeader, func(node *inode) fuse.Status {
		out.Attr = attributes(node)
		out.SetTimeout(cacheTimeout)
		return fuse.OK
	})
}

func (m *mount) SetAttr(interrupt <-chan struct{}, in *fuse.SetAttrIn, out *fuse.AttrOut) fuse.Status {
	return m.change(interrupt, &in.InHeader, buffered, func(node *inode) fuse.Status {
		if size, ok := in.GetSize(); ok {
			node.truncate(int64(size), &m.disk.journal)
		}
		if permissions, ok := in.GetMode(); ok {
			node.mode = node.mode&syscall.S_IFMT | permissions
		}
		if modified, ok := in.GetMTime(); ok {
			node.modified = modified
		}
		out.Attr = attributes(node)
		out.SetTimeout(cacheTimeout)
		return fuse.OK
	})
}

// Open lets the kernel drop the file's pages, so that the reads of a restarted server can fail.
func (m *mount) Open(_ <-chan struct{}, in *fuse.OpenIn, _ *fuse.OpenOut) fuse.Status {
	return m.inspect(&in.InHeader, func(file *inode) fuse.Status {
		m.openCounts[file]++
		return fuse.OK
	})
}

// Release arrives shortly after the last descriptor or mapping of an Open or Create is gone.
func (m *mount) Release(_ <-chan struct{}, in *fuse.ReleaseIn) {
	m.disk.mutex.Lock()
	defer m.disk.mutex.Unlock()
	// The kernel may already have forgotten the inode.
	for file := range m.openCounts {
		if file.id == in.NodeId {
			if m.openCounts[file]--; m.openCounts[file] == 0 {
				delete(m.openCounts, file)
			}
		}
	}
}

// Flush tells the kernel that close needs no request.
func (m *mount) Flush(<-chan struct{}, *fuse.FlushIn) fuse.Status { return fuse.ENOSYS }

func (m *mount) Read(_ <-chan struct{}, in *fuse.ReadIn, buffer []byte) (result fuse.ReadResult, status fuse.Status) {
	status = m.inspect(&in.InHeader, func(file *inode) fuse.Status {
		if m.fails() {
			return fuse.EIO
		}
		result = fuse.ReadResultData(file.cached.read(int64(in.Offset), buffer[:in.Size]))
		return fuse.OK
	})
	return result, status
}

// Write stores the part that fits. It need not look for O_SYNC: the kernel sends a sync after such a write.
func (m *mount) Write(interrupt <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	kind := buffered
	if in.Flags&syscall.O_DIRECT != 0 {
		kind = direct
	}
	status := m.change(interrupt, &in.InHeader, kind, func(file *inode) fuse.Status {
		data = data[:file.fittingBytes(int64(in.Offset), int64(len(data)), m.disk.freePages())]
		if len(data) == 0 {
			return noSpace
		}
		if m.fails() {
			return fuse.EIO
		}
		file.write(int64(in.Offset), data, kind)
		return fuse.OK
	})
	return uint32(len(data)), status
}

func (m *mount) Fsync(interrupt <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	return m.change(interrupt, &in.InHeader, direct, func(node *inode) fuse.Status {
		if m.fails() {
			node.failSync(m.disk.errorRandom)
			return fuse.EIO
		}
		if !m.disk.ignoresSyncs {
			node.sync(&m.disk.journal)
		}
		return fuse.OK
	})
}

// Fallocate also gives space to the holes before the range.
func (m *mount) Fallocate(interrupt <-chan struct{}, in *fuse.FallocateIn) fuse.Status {
	if in.Mode&^unix.FALLOC_FL_KEEP_SIZE != 0 {
		return fuse.ENOTSUP
	}
	return m.change(interrupt, &in.InHeader, buffered, func(file *inode) fuse.Status {
		end := int64(in.Offset + in.Length)
		if file.fittingBytes(0, end, m.disk.freePages()) < end {
			return noSpace
		}
		if pageCount(end) > file.reservedPages {
			file.reservedPages = pageCount(end)
			file.recountPages()
		}
		if in.Mode != unix.FALLOC_FL_KEEP_SIZE {
			file.cached.grow(end)
		}
		return fuse.OK
	})
}

func (m *mount) StatFs(_ <-chan struct{}, header *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	return m.inspect(header, func(*inode) fuse.Status {
		*out = fuse.StatfsOut{Blocks: uint64(m.disk.sizePages), Bsize: pageBytes, Frsize: pageBytes, NameLen: unix.NAME_MAX}
		out.Bfree = uint64(m.disk.freePages())
		out.Bavail = out.Bfree
		return fuse.OK
	})
}
