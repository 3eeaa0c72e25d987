package disk

// A journal holds the changes of names and the truncations that are not durable yet. As in ext4 and XFS, each of them is
// atomic and they become durable in order. So the sync of a new file also stores its name, but not a later rename.
type journal struct {
	committed int      // the number of changes that are durable
	pending   []func() // each applies one change to the stored versions
}

func (j *journal) end() int { return j.committed + len(j.pending) }

// add appends a change that becomes durable at the latest when one of the owners is synced.
func (j *journal) add(change func(), owners ...*inode) {
	j.pending = append(j.pending, change)
	for _, owner := range owners {
		owner.journalPosition = j.end()
	}
}

func (j *journal) commit(position int) {
	for ; j.committed < position; j.committed++ {
		j.pending[0]()
		j.pending[0] = nil
		j.pending = j.pending[1:]
	}
}

func (j *journal) link(parent *inode, name string, child *inode) {
	parent.cachedNames[name] = child
	child.links++
	j.add(func() { parent.storedNames[name] = child }, parent, child)
}

func (j *journal) unlink(parent *inode, name string) {
	parent.cachedNames[name].links--
	delete(parent.cachedNames, name)
	j.add(func() { delete(parent.storedNames, name) }, parent)
}

func (j *journal) rename(oldParent *inode, oldName string, newParent *inode, newName string) {
	child := oldParent.cachedNames[oldName]
	if replaced := newParent.cachedNames[newName]; replaced != nil {
		replaced.links--
	}
	delete(oldParent.cachedNames, oldName)
	newParent.cachedNames[newName] = child
	j.add(func() {
		delete(oldParent.storedNames, oldName)
		newParent.storedNames[newName] = child
	}, oldParent, newParent)
}
