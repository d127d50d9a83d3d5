package container

import (
	"errors"
	"io"
	"os"
	"strconv"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// runStub runs a stub program and returns its output and exit status.
func runStub(t *testing.T, p *stubProgram) (string, syscall.WaitStatus, error) {
	t.Helper()
	f, err := p.createMemfd()
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	r, w, _ := os.Pipe()
	errs, report, _ := os.Pipe()
	defer r.Close()
	defer errs.Close()
	pid, err := syscall.ForkExec("/proc/self/fd/"+strconv.Itoa(int(f.Fd())), []string{"box"}, &syscall.ProcAttr{Files: []uintptr{0, w.Fd(), 2, report.Fd()}})
	w.Close()
	report.Close()
	if err != nil {
		t.Fatal(err)
	}
	out, _ := io.ReadAll(r)
	reported, _ := io.ReadAll(errs)
	var status syscall.WaitStatus
	syscall.Wait4(pid, &status, 0, nil)
	return string(out), status, p.decodeError(reported)
}

func TestInitStub(t *testing.T) {
	var p stubProgram
	hello := p.addString("hello\n")
	p.call("say hello", unix.SYS_WRITE, 1, hello, 6)
	p.callOptional(unix.SYS_CLOSE, 99)
	o := p.call("reckon", opCompute, p.addWords(0x1234), 8, 0xff, 0x40)
	o.store = p.argAddr(len(p.ops), 0)
	p.call("end", unix.SYS_EXIT_GROUP, 0)
	out, status, err := runStub(t, &p)
	if out != "hello\n" || status.ExitStatus() != 0x12|0x40 || err != nil {
		t.Errorf("got %q, %v, %v; want \"hello\" and status 0x52", out, status, err)
	}

	p = stubProgram{}
	p.call("begin", unix.SYS_WRITE, 1, p.addString("x"), 1)
	p.call("close what is not open", unix.SYS_CLOSE, 99)
	out, status, err = runStub(t, &p)
	if out != "x" || status.ExitStatus() != 127 || !errors.Is(err, unix.EBADF) || err.Error() != "close what is not open: bad file descriptor" {
		t.Errorf("got %q, %v, %v; want status 127 and EBADF with the step's name", out, status, err)
	}
}
