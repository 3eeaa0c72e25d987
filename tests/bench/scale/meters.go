package main

// What /proc and its data directory say of a member.

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"unsafe"
)

// fileText is empty if the file has gone.
func fileText(path string) string {
	text, _ := os.ReadFile(path)
	return string(text)
}

func numberAfter(path, label string) float64 {
	_, rest, _ := strings.Cut(fileText(path), label)
	number, _ := strconv.ParseFloat(strings.Fields(rest + " 0")[0], 64)
	return number
}

func (m *member) procPath(name string) string {
	return fmt.Sprintf("/proc/%d/%s", m.process.Process.Pid, name)
}

// heapMB leaves out mapped files, such as etcd's database.
func (m *member) heapMB() float64 { return numberAfter(m.procPath("status"), "RssAnon:") * 1024 / 1e6 }

func (m *member) writtenBytes() float64 { return bytesWrittenBy(m.process.Process.Pid) }

func bytesWrittenBy(pid int) float64 {
	return numberAfter(fmt.Sprintf("/proc/%d/io", pid), "\nwrite_bytes:")
}

func (m *member) descriptors() int {
	open, err := os.ReadDir(m.procPath("fd"))
	must(err)
	return len(open)
}

// cpuMicroseconds reads the clock of clock_getcpuclockid(3), because /proc counts in steps of 10 ms.
func (m *member) cpuMicroseconds() float64 {
	var used syscall.Timespec
	clock := ^m.process.Process.Pid<<3 | 2
	if _, _, err := syscall.Syscall(syscall.SYS_CLOCK_GETTIME, uintptr(clock), uintptr(unsafe.Pointer(&used)), 0); err != 0 {
		must(fmt.Errorf("the CPU time of %s: %w", m.name, err))
	}
	return float64(used.Nano()) / 1e3
}

func ownCPUSeconds() float64 {
	var usage syscall.Rusage
	must(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e9
}

func sumOfMembers(figure func(*member) float64) (sum float64) {
	for _, m := range members {
		sum += figure(m)
	}
	return sum
}

// sumOfThreads adds up a figure of the threads whose name has this prefix.
func (m *member) sumOfThreads(prefix, file, label string) (sum float64) {
	threads, _ := filepath.Glob(m.procPath("task/*"))
	for _, thread := range threads {
		if strings.HasPrefix(fileText(thread+"/comm"), prefix) {
			sum += numberAfter(thread+"/"+file, label)
		}
	}
	return sum
}

func (m *member) threadMicroseconds(prefix string) float64 {
	return m.sumOfThreads(prefix, "schedstat", "") / 1e3
}

// eachFile leaves out files that vanish meanwhile.
func (m *member) eachFile(visit func(path string, stat *syscall.Stat_t)) {
	_ = filepath.Walk(m.data, func(path string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			visit(path, info.Sys().(*syscall.Stat_t))
		}
		return nil
	})
}

// diskMB counts the files with one of these suffixes, or all. Hard links count once.
func (m *member) diskMB(suffixes ...string) (sum float64) {
	seen := map[uint64]bool{}
	m.eachFile(func(path string, stat *syscall.Stat_t) {
		isWanted := len(suffixes) == 0
		for _, suffix := range suffixes {
			isWanted = isWanted || strings.HasSuffix(path, suffix)
		}
		if isWanted && !seen[stat.Ino] {
			seen[stat.Ino] = true
			sum += float64(stat.Blocks) * 512 / 1e6
		}
	})
	return sum
}

func (m *member) engineLog() (text string) {
	m.eachFile(func(path string, _ *syscall.Stat_t) {
		if strings.HasPrefix(filepath.Base(path), "LOG") {
			text += fileText(path)
		}
	})
	return text
}

// writeStalls counts RocksDB's warnings "Stalling writes" and "Stopping writes".
func (m *member) writeStalls() float64 { return float64(strings.Count(m.engineLog(), "ing writes")) }
