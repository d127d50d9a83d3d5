// This file classifies the errors of a disk.

package diskio

import (
	"errors"
	"slices"
	"syscall"
)

// errCorrupt is Linux's EUCLEAN, with which ext4 and XFS report corruption.
const errCorrupt = syscall.Errno(117)

// deviceErrors come from a failed device, a corrupt file system or a lost network file system.
var deviceErrors = []syscall.Errno{syscall.EIO, syscall.ENXIO, syscall.ENODEV, syscall.EBADMSG, errCorrupt,
	syscall.ESHUTDOWN, syscall.ESTALE, syscall.ENOTCONN, syscall.EHOSTDOWN, syscall.ETIMEDOUT}

// IsDeviceError reports whether err means that the disk has failed. A full or read-only disk has not.
func IsDeviceError(err error) bool {
	number, ok := errors.AsType[syscall.Errno](err)
	return ok && slices.Contains(deviceErrors, number)
}
