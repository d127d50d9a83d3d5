// This file drives a watchdog device.

package supervise

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// watchdogDevice is a running watchdog. It keeps running if this process dies.
type watchdogDevice interface {
	// Timeout is the time after the last Feed at which the host is reset.
	Timeout() time.Duration
	Feed() error
	// Stop stops and closes the device. After an error, it still runs.
	Stop() error
}

type linuxWatchdog struct {
	file    *os.File
	timeout time.Duration
}

// openWatchdog starts a watchdog. The driver can round the timeout.
func openWatchdog(path string, timeout time.Duration) (watchdogDevice, error) {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%s does not exist: load the driver of the host's watchdog, or the module softdog", path)
	case errors.Is(err, unix.EBUSY):
		return nil, fmt.Errorf("another program, such as systemd, uses %s: load the module softdog, and name its device", path)
	case err != nil:
		return nil, err
	}
	w, fd := &linuxWatchdog{file: file}, int(file.Fd())
	info, err := unix.IoctlGetWatchdogInfo(fd)
	if err != nil {
		file.Close()
		return nil, fmt.Errorf("%s is not a watchdog: %w", path, err)
	}
	_ = unix.IoctlSetPointerInt(fd, unix.WDIOC_SETTIMEOUT, int(timeout/time.Second)) // some have a fixed one
	seconds, err := unix.IoctlGetUint32(fd, unix.WDIOC_GETTIMEOUT)
	if w.timeout = time.Duration(seconds) * time.Second; err == nil && info.Options&unix.WDIOF_MAGICCLOSE == 0 {
		err = errors.New("it would stop when the supervisor dies")
	}
	if err != nil && w.Stop() == nil {
		return nil, fmt.Errorf("%s cannot be used: %w", path, err)
	}
	if err != nil { // it must be fed from now on
		w.timeout = 0
	}
	return w, nil
}

func (w *linuxWatchdog) Timeout() time.Duration { return w.timeout }
func (w *linuxWatchdog) Feed() error            { return unix.IoctlWatchdogKeepalive(int(w.file.Fd())) }

func (w *linuxWatchdog) Stop() error {
	if err := unix.IoctlSetPointerInt(int(w.file.Fd()), unix.WDIOC_SETOPTIONS, unix.WDIOS_DISABLECARD); err != nil {
		return err // as with the module option nowayout
	}
	_, _ = w.file.WriteString("V") // announces the close, which has nothing left to stop
	return w.file.Close()
}
