//go:build !linux

package work

import "os"

func (d allocDir) mountSecrets(string, string, os.FileMode, int) error { return nil }

func (d allocDir) unmountSecrets(task string) error { return d.clearSecrets(task) }
