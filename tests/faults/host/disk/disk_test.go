package disk

import (
	"bytes"
	"errors"
	"fmt"
	"math/bits"
	"math/rand"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestMain runs the tests again in a mount namespace, so that no mount outlives them.
func TestMain(m *testing.M) {
	const inside = "DISK_TEST_IN_NAMESPACE"
	if os.Getenv(inside) == "" {
		command := exec.Command("/proc/self/exe", os.Args[1:]...)
		command.Env = append(os.Environ(), inside+"=1")
		command.Stdout, command.Stderr = os.Stdout, os.Stderr
		command.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
		if command.Start() == nil {
			command.Wait()
			os.Exit(command.ProcessState.ExitCode())
		}
	} else {
		_, err := os.Stat("/dev/fuse")
		canMount = err == nil
	}
	os.Exit(m.Run())
}

var canMount bool

// Enough for each outcome of a power loss to occur.
const powerLosses = 24

type fixture struct {
	*Disk
	t *testing.T
}

func setUp(t *testing.T) fixture {
	if !canMount {
		t.Skip("needs root and /dev/fuse")
	}
	disk, err := Mount(t.TempDir(), 1)
	f := fixture{disk, t}
	f.must(err)
	t.Cleanup(func() { f.must(disk.Close()) })
	return f
}

func (f fixture) must(err error) {
	f.t.Helper()
	f.expectError(err, nil)
}

func (f fixture) expectError(err, want error) {
	f.t.Helper()
	if !errors.Is(err, want) {
		f.t.Fatalf("got error %v, want %v", err, want)
	}
}

func (f fixture) expect(got, want any) {
	f.t.Helper()
	if !reflect.DeepEqual(got, want) {
		f.t.Fatalf("got %.200s, want %.200s", fmt.Sprint(got), fmt.Sprint(want))
	}
}

func (f fixture) path(name string) string { return f.directory + "/" + name }

func (f fixture) open(path string, flags int) *os.File {
	file, err := os.OpenFile(path, flags, 0o600)
	f.must(err)
	f.t.Cleanup(func() { file.Close() })
	return file
}

func (f fixture) createSynced(name, data string) *os.File {
	file := f.open(f.path(name), os.O_RDWR|os.O_CREATE|os.O_TRUNC)
	f.must(write(file, 0, data))
	f.must(file.Sync())
	return file
}

func (f fixture) read(path string) string {
	data, err := os.ReadFile(path)
	f.must(err)
	return string(data)
}

func (f fixture) names() (names string) {
	entries, err := os.ReadDir(f.directory)
	f.must(err)
	for _, entry := range entries {
		names += entry.Name()
	}
	return names
}

func write(file *os.File, offset int64, data string) error {
	_, err := file.WriteAt([]byte(data), offset)
	return err
}

func TestSyncedAndExportedFilesEqualThoseOfARealFileSystem(t *testing.T) {
	f, random, outside := setUp(t), rand.New(rand.NewSource(1)), t.TempDir()
	model := f.open(outside+"/model", os.O_RDWR|os.O_CREATE)
	f.must(os.Mkdir(f.path("d"), 0o700))
	for range powerLosses {
		file := f.open(f.path("d/a"), os.O_RDWR|os.O_CREATE)
		for range 6 {
			offset, data := random.Int63n(8*pageBytes), make([]byte, random.Intn(2*pageBytes))
			random.Read(data)
			for _, target := range []*os.File{file, model} {
				if len(data)%3 == 0 {
					f.must(target.Truncate(offset))
				} else {
					f.must(write(target, offset, string(data)))
				}
			}
		}
		f.must(file.Sync())
		f.must(f.RestorePower())
		f.expect(f.read(file.Name()), f.read(model.Name()))
	}
	f.must(f.Export(outside))
	f.expect(f.read(outside+"/d/a"), f.read(model.Name()))
}

func TestUnsyncedSectorsAreLostKeptOrTornByTheSeed(t *testing.T) {
	older, newer := strings.Repeat("o", sectorBytes), strings.Repeat("n", sectorBytes)
	run := func(f fixture) map[string]int {
		outcomes := map[string]int{}
		for range 2 * powerLosses {
			file := f.createSynced("a", older+older)
			f.must(write(file, 0, newer+newer))
			f.CutPower()
			f.expectError(file.Sync(), syscall.EIO)
			f.must(f.RestorePower())
			outcomes[strings.NewReplacer(older, "O", newer, "N").Replace(f.read(file.Name()))]++
		}
		return outcomes
	}
	f := setUp(t)
	outcomes := run(f)
	f.expect(sortedKeys(outcomes), []string{"NN", "NO", "ON", "OO"})
	f.expect(run(setUp(t)), outcomes)
}

func TestChangesOfNamesSurviveInOrder(t *testing.T) {
	f, outcomes := setUp(t), map[string]bool{}
	for range powerLosses {
		f.must(f.Wipe())
		f.createSynced("a", "data")
		f.must(os.Rename(f.path("a"), f.path("b")))
		f.must(f.open(f.directory, os.O_RDONLY).Sync())
		f.must(os.Rename(f.path("b"), f.path("c")))
		f.must(os.Link(f.path("c"), f.path("d")))
		f.must(os.Remove(f.path("c")))
		f.must(f.RestorePower())
		outcomes[f.names()] = true
		f.expect(f.UsedBytes(), int64(pageBytes))
	}
	f.expect(sortedKeys(outcomes), []string{"b", "c", "cd", "d"})
}

func TestASyncAfterAFailedOneMayStoreNothing(t *testing.T) {
	f, outcomes := setUp(t), map[string]bool{}
	for range powerLosses {
		file := f.createSynced("a", "old")
		f.must(write(file, 0, "new"))
		f.SetErrorRate(1)
		f.expectError(file.Sync(), syscall.EIO)
		f.expectError(write(file, 0, "bad"), syscall.EIO)
		_, err := os.ReadFile(file.Name())
		f.expectError(err, syscall.EIO)
		f.SetErrorRate(0)
		f.must(file.Sync())
		f.expect(f.read(file.Name()), "new")
		f.must(f.RestorePower())
		outcomes[f.read(file.Name())] = true
	}
	f.expect(sortedKeys(outcomes), []string{"new", "old"})
}

func TestAFullDiskRefusesOnlyNewSpace(t *testing.T) {
	f := setUp(t)
	written, reserved := f.createSynced("a", "data"), f.createSynced("b", "")
	f.must(syscall.Fallocate(int(reserved.Fd()), 0, 0, 64<<20))
	f.SetFull(true)
	f.must(write(written, 4, "more"))
	f.must(write(reserved, 1<<20, "more"))
	f.expect(f.UsedBytes(), int64(64<<20+pageBytes))
	f.expectError(write(written, pageBytes, "more"), syscall.ENOSPC)
	f.expectError(syscall.Fallocate(int(written.Fd()), 0, 0, 1<<20), syscall.ENOSPC)
	f.expectError(os.Mkdir(f.path("c"), 0o700), syscall.ENOSPC)
	f.must(os.Remove(reserved.Name()))
	f.SetFull(false)
	f.must(write(written, pageBytes, "more"))
}

func TestIgnoredSyncsAreAllLost(t *testing.T) {
	f := setUp(t)
	f.must(write(f.createSynced("a", ""), 0, "before"))
	f.SetIgnoreSyncs(true)
	f.createSynced("a", "after")
	f.createSynced("b", "after")
	f.must(f.RestorePower())
	f.expect(f.names(), "a")
	f.expect(f.read(f.path("a")), "before")
}

func TestAFlippedBitIsInWrittenDataAndReachesAMapping(t *testing.T) {
	f := setUp(t)
	f.createSynced("LOG", "text")
	file := f.createSynced("1.log", string(make([]byte, 9*pageBytes)))
	_, err := f.FlipBit()
	f.expectError(err, ErrNoData)
	f.must(write(file, 0, "\xff"))
	f.must(file.Sync())
	mapping, err := syscall.Mmap(int(file.Fd()), 0, pageBytes, syscall.PROT_READ, syscall.MAP_SHARED)
	f.must(err)
	defer syscall.Munmap(mapping)
	// The kernel reads the mapping, because a page fault in Go code could block the goroutines that serve it.
	copied := t.TempDir() + "/copy"
	f.must(os.WriteFile(copied, mapping, 0o600))
	_, err = f.FlipBit()
	f.must(err)
	f.must(os.WriteFile(copied, mapping, 0o600))
	f.expect(bits.OnesCount8(f.read(copied)[0]), 7)
	f.must(f.RestorePower())
	f.expect(f.read(file.Name())[:pageBytes], f.read(copied))
}

// startBlockedSync returns a process that is inside fsync and has got a harmless signal there.
func (f fixture) startBlockedSync() *exec.Cmd {
	command := exec.Command("sync", f.directory)
	f.must(command.Start())
	inSync := []byte(fmt.Sprint(syscall.SYS_FSYNC, " "))
	for call := []byte{}; !bytes.HasPrefix(call, inSync); time.Sleep(time.Millisecond) {
		f.expect(strings.Contains(f.read(fmt.Sprintf("/proc/%d/stat", command.Process.Pid)), ") Z "), false)
		call, _ = os.ReadFile(fmt.Sprintf("/proc/%d/syscall", command.Process.Pid))
	}
	f.must(command.Process.Signal(syscall.SIGSTOP))
	time.Sleep(2 * killPollInterval)
	f.must(command.Process.Signal(syscall.SIGCONT))
	return command
}

func TestAWaitEndsWithTheFaultTheProcessOrThePower(t *testing.T) {
	setDelayed := func(d *Disk, delayed bool) { d.SetDelay(map[bool]time.Duration{true: time.Hour}[delayed]) }
	for _, block := range []func(*Disk, bool){(*Disk).SetStalled, setDelayed} {
		f := setUp(t)
		block(f.Disk, true)
		command := f.startBlockedSync()
		block(f.Disk, false)
		f.must(command.Wait())

		block(f.Disk, true)
		command = f.startBlockedSync()
		f.must(command.Process.Kill())
		f.expect(fmt.Sprint(command.Wait()), "signal: killed")

		command = f.startBlockedSync()
		f.CutPower()
		f.expect(fmt.Sprint(command.Wait()), "exit status 1")
	}
}
