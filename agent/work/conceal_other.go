//go:build !linux

package work

import "os"

func (d allocDir) conceal(string, string, os.FileMode, int) error { return nil }

func (d allocDir) reveal(task string) error { return d.clearSecrets(task) }
