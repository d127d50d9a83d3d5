//go:build !linux

package work

func (d allocDir) conceal(string, string, int) error { return nil }

func (d allocDir) reveal(task string) error { return d.clearSecrets(task) }
