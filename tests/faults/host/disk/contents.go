package disk

const (
	pageBytes   = 4096
	sectorBytes = 512
)

// A page never changes once it is in a file, so the cache and the medium can share it.
type page [pageBytes]byte

// zeroPage stands for all pages of zeros. Servers write many of them ahead of their logs.
var zeroPage = new(page)

// contents is one version of a sparse file. All bytes from size on are zero.
type contents struct {
	size  int64
	pages map[int64]*page // by page number; holes are absent
}

func pageCount(bytes int64) int64 { return (bytes + pageBytes - 1) / pageBytes }

func (c *contents) page(number int64) *page {
	if found := c.pages[number]; found != nil {
		return found
	}
	return zeroPage
}

// read returns the part of buffer that it has filled.
func (c *contents) read(offset int64, buffer []byte) []byte {
	if offset >= c.size {
		return nil
	}
	if left := c.size - offset; left < int64(len(buffer)) {
		buffer = buffer[:left]
	}
	for rest := buffer; len(rest) > 0; {
		count := copy(rest, c.page(offset / pageBytes)[offset%pageBytes:])
		rest, offset = rest[count:], offset+int64(count)
	}
	return buffer
}

func (c *contents) write(offset int64, data []byte) {
	for len(data) > 0 {
		number := offset / pageBytes
		changed := *c.page(number)
		count := copy(changed[offset%pageBytes:], data)
		if changed == *zeroPage {
			c.pages[number] = zeroPage
		} else {
			allocated := changed
			c.pages[number] = &allocated
		}
		data, offset = data[count:], offset+int64(count)
	}
	c.grow(offset)
}

func (c *contents) grow(size int64) {
	if size > c.size {
		c.size = size
	}
}

func (c *contents) resize(size int64) {
	for number := range c.pages {
		if number >= pageCount(size) {
			delete(c.pages, number)
		}
	}
	if c.pages[size/pageBytes] != nil {
		c.write(size, zeroPage[size%pageBytes:])
	}
	c.size = size
}

func (c *contents) flip(offset int64, bit int) {
	if old := c.pages[offset/pageBytes]; old != nil && offset < c.size {
		c.write(offset, []byte{old[offset%pageBytes] ^ 1<<bit})
	}
}
