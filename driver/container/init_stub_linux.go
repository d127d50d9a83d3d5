// This file generates the init stub: an in-memory ELF binary that runs a list of system calls
// between fork and exec.

package container

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// stubSize is an upper bound on the size of the machine code of initStub.
const stubSize = 256

// The stub's memory layout. The segment at opsBase holds the last failure, followed by the ops. The
// strings and tables that the ops point to start at dataBase.
const (
	codeBase    = 0x10000000
	opsBase     = 0x20000000
	dataBase    = 0x20010000
	segmentSize = 0x10000 // the largest page size on the supported architectures

	wordSize = unsafe.Sizeof(uintptr(0))
	opSize   = unsafe.Sizeof(stubOp{})
)

// stubOp is one system call with its control flow. Execution continues at fail after an error, at
// equal if the result is value, and at next otherwise. If store is not 0, the result is written to
// that address, which may be an argument of another op. The number opCompute makes no system call;
// its result is *args[0]>>args[1]&args[2]|args[3].
type stubOp struct {
	number       uintptr
	args         [6]uintptr
	store, value uintptr
	next, equal  uintptr
	fail         uintptr
}

const (
	opCompute = ^uintptr(0)
	noMatch   = ^uintptr(0) // never equals a result, because errors branch to fail first
)

// stubProgram is the list of operations that an init stub runs.
type stubProgram struct {
	ops          []stubOp
	descriptions []string // one per op, for error messages
	execOp       int      // the index of the op that executes the command
	data         []byte
}

func (p *stubProgram) opAddr(i int) uintptr { return opsBase + 2*wordSize + uintptr(i)*opSize }

func (p *stubProgram) nextOpAddr() uintptr { return p.opAddr(len(p.ops)) }

// call adds a system call. The stub exits if it fails.
func (p *stubProgram) call(desc string, number uintptr, args ...uintptr) *stubOp {
	o := stubOp{number: number, value: noMatch, next: p.opAddr(len(p.ops) + 1)}
	copy(o.args[:], args)
	p.ops, p.descriptions = append(p.ops, o), append(p.descriptions, desc)
	return &p.ops[len(p.ops)-1]
}

// callOptional adds a system call whose failure is ignored.
func (p *stubProgram) callOptional(number uintptr, args ...uintptr) *stubOp {
	o := p.call("", number, args...)
	o.fail = o.next
	return o
}

// argAddr returns the address of argument arg of op i.
func (p *stubProgram) argAddr(i, arg int) uintptr { return p.opAddr(i) + uintptr(1+arg)*wordSize }

func (p *stubProgram) addBytes(b []byte) uintptr {
	for len(p.data)%8 != 0 {
		p.data = append(p.data, 0)
	}
	at := dataBase + uintptr(len(p.data))
	p.data = append(p.data, b...)
	return at
}

func (p *stubProgram) addString(s string) uintptr { return p.addBytes(append([]byte(s), 0)) }

// addWords adds machine words to the data and returns their address.
func (p *stubProgram) addWords(all ...uintptr) uintptr {
	var b []byte
	for _, w := range all {
		b = appendWord(b, w)
	}
	return p.addBytes(b)
}

func appendWord(b []byte, w uintptr) []byte {
	if wordSize == 4 {
		return binary.NativeEndian.AppendUint32(b, uint32(w))
	}
	return binary.NativeEndian.AppendUint64(b, uint64(w))
}

func (p *stubProgram) addStrings(all []string) uintptr {
	var at []uintptr
	for _, s := range all {
		at = append(at, p.addString(s))
	}
	return p.addWords(append(at, 0)...)
}

// The stub's descriptors after the standard streams: the error pipe, its own binary, and the mount
// and cgroup namespaces of a container that it joins.
const errPipeFD, stubFD, mountNSFD, cgroupNSFD = 3, 4, 5, 6

// addPrologue adds the first steps, which keep the task from inheriting the stub's descriptors.
func (p *stubProgram) addPrologue() {
	p.call("begin", unix.SYS_FCNTL, errPipeFD, unix.F_SETFD, unix.FD_CLOEXEC)
	p.call("begin", unix.SYS_CLOSE, stubFD)
}

// addErrorHandler adds the steps that report a failure and exit.
func (p *stubProgram) addErrorHandler() {
	const status = 127
	fail := p.nextOpAddr()
	p.callOptional(unix.SYS_WRITE, errPipeFD, opsBase, 2*wordSize)
	p.callOptional(unix.SYS_EXIT_GROUP, status)
	for i := range p.ops {
		if p.ops[i].fail == 0 {
			p.ops[i].fail = fail
		}
	}
}

// createMemfd returns the program as a sealed, executable in-memory file.
func (p *stubProgram) createMemfd() (*os.File, error) {
	p.addErrorHandler()
	ops := make([]byte, 2*wordSize, 2*wordSize+uintptr(len(p.ops))*opSize)
	for _, o := range p.ops {
		ops = append(ops, (*[opSize]byte)(unsafe.Pointer(&o))[:]...)
	}
	if len(ops) > segmentSize {
		return nil, fmt.Errorf("container start has too many steps (%d)", len(p.ops))
	}
	fd, err := unix.MemfdCreate("box", unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING|unix.MFD_EXEC)
	if errors.Is(err, unix.EINVAL) { // Linux before 6.3
		fd, err = unix.MemfdCreate("box", unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	}
	if errors.Is(err, unix.EACCES) {
		err = fmt.Errorf("%w: allow executable memfds with sysctl vm.memfd_noexec=1", err)
	}
	if err != nil {
		return nil, fmt.Errorf("prepare container start: %w", err)
	}
	f := os.NewFile(uintptr(fd), "box")
	head := elfHeader(uintptr(len(p.data)) + segmentSize)
	for at, part := range map[int64][]byte{0: append(head, stubCode[:]...), segmentSize: ops, 2 * segmentSize: p.data} {
		if _, err = f.WriteAt(part, at); err != nil {
			break
		}
	}
	if err == nil {
		_, err = unix.FcntlInt(f.Fd(), unix.F_ADD_SEALS, unix.F_SEAL_WRITE|unix.F_SEAL_SHRINK|unix.F_SEAL_GROW|unix.F_SEAL_SEAL)
	}
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("prepare container start: %w", err)
	}
	return f, nil
}

// elfHeader returns ELF headers for two segments: executable code, and size writable bytes of ops
// and data.
func elfHeader(size uintptr) []byte {
	machine := map[string]uint16{"amd64": 62, "arm64": 183, "arm": 40}[runtime.GOARCH]
	const loadable, readable, writable, executable = 1, 4, 2, 1
	var b bytes.Buffer
	put := func(values ...any) {
		for _, v := range values {
			binary.Write(&b, binary.LittleEndian, v)
		}
	}
	wide := func(values ...uintptr) {
		for _, v := range values {
			b.Write(appendWord(nil, v))
		}
	}
	header, entry, parts := uint16(64), uint16(56), uint16(2)
	if wordSize == 4 {
		header, entry = 52, 32
	}
	start := uintptr(header + parts*entry)
	flags := uint32(0)
	if runtime.GOARCH == "arm" {
		flags = 0x05000000 // EABI version 5
	}
	put([]byte{0x7f, 'E', 'L', 'F', byte(wordSize / 4), 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0}, uint16(2), machine, uint32(1))
	wide(codeBase+start, uintptr(header), 0)
	put(flags, header, entry, parts, uint16(0), uint16(0), uint16(0))
	for _, part := range []struct {
		flags            uint32
		offset, at, size uintptr
	}{{readable | executable, 0, codeBase, start + stubSize}, {readable | writable, segmentSize, opsBase, size}} {
		put(uint32(loadable))
		if wordSize == 8 {
			put(part.flags)
		}
		wide(part.offset, part.at, part.at, part.size, part.size)
		if wordSize == 4 {
			put(part.flags)
		}
		wide(segmentSize)
	}
	return b.Bytes()
}

// decodeError converts the stub's report to an error. An empty report means that the task's program
// was executed.
func (p *stubProgram) decodeError(report []byte) error {
	if len(report) == 0 {
		return nil
	}
	if len(report) < int(2*wordSize) {
		return errors.New("the start was interrupted")
	}
	read := func(b []byte) uintptr {
		if wordSize == 4 {
			return uintptr(binary.NativeEndian.Uint32(b))
		}
		return uintptr(binary.NativeEndian.Uint64(b))
	}
	errno, at := unix.Errno(-read(report)), (read(report[wordSize:])-opsBase-2*wordSize)/opSize
	if at >= uintptr(len(p.descriptions)) {
		return fmt.Errorf("start: %w", errno)
	}
	err := fmt.Errorf("%s: %w", p.descriptions[at], errno)
	if int(at) == p.execOp {
		return execError{err}
	}
	return err
}

// execError is a failure to execute the command, after the container was set up.
type execError struct{ error }

func (e execError) Unwrap() error { return e.error }
