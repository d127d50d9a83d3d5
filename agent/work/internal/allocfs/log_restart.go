// This file separates the output of a task's runs.

package allocfs

import (
	"errors"
	"os"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// EndLogLine appends a newline to a log whose last line is incomplete. Without it, the first line of
// the task's next run would continue that line, and have its time. Call it only while the task does
// not run.
func EndLogLine(t Tree, task, stream string) error {
	source := logSource{tree: t, prefix: task + "." + stream + "."}
	defer source.Close()
	numbers, err := source.fileNumbers()
	if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
		return err
	}
	if len(numbers) == 0 {
		return nil
	}
	path := logsDir + "/" + source.prefix + strconv.Itoa(numbers[len(numbers)-1])
	found, err := t.resolve(path)
	if err != nil {
		return err
	}
	defer found.dir.Close()
	if found.path != path || found.info.Size() == 0 { // a task can put a link there
		return nil
	}
	file, err := found.openFile(os.O_RDWR | os.O_APPEND)
	if err != nil {
		return err
	}
	last := []byte{0}
	if _, err = file.ReadAt(last, found.info.Size()-1); err == nil && last[0] != '\n' {
		_, err = file.WriteString("\n")
	}
	return errors.Join(err, file.Close())
}
