// This file checks and creates the marker of a storage class. It runs in the helper process.

package shares

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

const classMarkerText = "This directory is a storage class. Nodes create no volume here without this file.\n"

// checkClass returns an error if the share lacks the request's marker.
func (r *request) checkClass(s openShare) error {
	if r.Marker == "" {
		return nil
	}
	_, err := os.Stat(s.path(r.Marker))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("the file %s is missing, so this node does not see the class's storage: mount its disk, or put the file back", r.Marker)
	}
	return err
}

func (r *request) markClass(s openShare) error {
	return explainWriteError(writeSynced(s.path(r.Marker), classMarkerText))
}
