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

// maxMessage is more than an exit event shows, so that a long secret is still recognized.
const maxMessage = 64 << 10

// ReadTerminationLog returns the last 64 KB of the task's termination log, or "" if it cannot be read.
func (d Dir) ReadTerminationLog(task string) string {
	file, err := os.Open(d.terminationLog(task))
	if err != nil {
		return ""
	}
	defer file.Close()
	_, _ = file.Seek(-maxMessage, io.SeekEnd) // fails for a shorter file
	text, _ := io.ReadAll(io.LimitReader(file, maxMessage))
	return string(text)
}

// ReadLastOutput returns the last 64 KB of the task's stdout, followed by those of its stderr. It leaves out
// what cannot be read.
func (d Dir) ReadLastOutput(task string) string {
	var text []byte
	for _, stream := range []string{"stdout", "stderr"} {
		log, err := OpenLogs(Tree(d), task, stream, StreamOptions{FromEnd: true, Offset: maxMessage}, func() bool { return true })
		if err != nil {
			continue
		}
		for rest := make([]byte, maxMessage); len(rest) > 0; {
			chunk, err := log.next(rest)
			if err != nil || chunk.n == 0 {
				break
			}
			text, rest = append(text, rest[:chunk.n]...), rest[chunk.n:]
		}
		log.Close()
		if len(text) > 0 {
			text = append(text, '\n')
		}
	}
	return string(text)
}
