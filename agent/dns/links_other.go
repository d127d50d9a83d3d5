//go:build !linux

package dns

// listLinks knows none: only Linux has containers.
func listLinks() ([]linkInfo, error) { return nil, nil }
