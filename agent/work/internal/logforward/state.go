// This file stores a forwarder's target and positions, so that the next agent continues it.

package logforward

import (
	"encoding/binary"
	"os"
	"strings"

	"github.com/cluster/cluster/driver"
)

// The suffixes of a forwarder's two files.
const targetSuffix, positionSuffix = ".json", ".pos"

// Stored returns the names of the forwarders that have their state in dir.
func Stored(dir string) (names []string) {
	entries, _ := os.ReadDir(dir) // it does not exist until a task has a log driver
	for _, entry := range entries {
		if name, ok := strings.CutSuffix(entry.Name(), targetSuffix); ok {
			names = append(names, name)
		}
	}
	return names
}

// Remove deletes the state at a [Config.StatePath].
func Remove(path string) {
	os.Remove(path + positionSuffix)
	os.Remove(path + targetSuffix)
}

// positions holds the end of what was sent of stdout and stderr.
type positions [2]driver.Position

// save overwrites the file in place and does not sync it. That survives a crash of the agent, and costs
// no disk write per line. After a power failure, the last lines are sent again.
func (p positions) save(path string) error {
	var b []byte
	for _, at := range p {
		b = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, uint64(at.File)), uint64(at.Offset))
	}
	file, err := os.OpenFile(path+positionSuffix, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = file.Write(b)
	return err
}

// loadPositions returns the start of the logs if the file is missing or damaged.
func loadPositions(path string) (p positions) {
	b, _ := os.ReadFile(path + positionSuffix)
	if len(b) != 16*len(p) {
		return p
	}
	for i := range p {
		p[i].File = max(0, int(binary.LittleEndian.Uint64(b[16*i:])))
		p[i].Offset = max(0, int64(binary.LittleEndian.Uint64(b[16*i+8:])))
	}
	return p
}
