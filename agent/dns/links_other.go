//go:build !linux

package dns

// listLinks returns nothing, because only Linux has container networks.
func listLinks() ([]linkInfo, error) { return nil, nil }
