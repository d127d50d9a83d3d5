// This file keeps the termination logs of a pod's containers. They are beside the scratch volumes, where no
// task can replace them, under names that no volume can have.

package allocfs

import (
	"errors"
	"io"
	"os"
)

func (d Dir) terminationLog(task string) string { return d.Scratch(".termination-" + task) }

// makeScratchRoot creates the directory of the scratch volumes. Only the agent's user can enter it, unless
// open is set.
func (d Dir) makeScratchRoot(open bool) error {
	err := os.MkdirAll(d.ScratchRoot(), 0o700)
	if err == nil && open {
		err = os.Chmod(d.ScratchRoot(), 0o711)
	}
	return err
}

// CreateTerminationLog returns the path of an empty file that any user of the task's container can write.
// open is as for CreateScratch.
func (d Dir) CreateTerminationLog(task string, open bool) (string, error) {
	file := d.terminationLog(task)
	if err := d.makeScratchRoot(open); err != nil {
		return "", err
	}
	return file, errors.Join(os.WriteFile(file, nil, 0o600), os.Chmod(file, 0o666))
}

// ReadTerminationLog returns the last 64 KB of the task's termination log, or "" if it cannot be read.
func (d Dir) ReadTerminationLog(task string) string {
	const limit = 64 << 10
	file, err := os.Open(d.terminationLog(task))
	if err != nil {
		return ""
	}
	defer file.Close()
	_, _ = file.Seek(-limit, io.SeekEnd) // fails for a shorter file
	text, _ := io.ReadAll(io.LimitReader(file, limit))
	return string(text)
}
