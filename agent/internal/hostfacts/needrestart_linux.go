// This file finds out whether needrestart would restart the supervisor after a package upgrade.

package hostfacts

import (
	"io/fs"
	"regexp"
)

// needrestartStopsTasks reports whether needrestart is installed, may restart services, and has no
// exception for the supervisor's unit. Its configuration is Perl, of which only the usual forms are
// recognized.
func needrestartStopsTasks(root fs.FS) bool {
	if _, err := fs.Stat(root, "usr/sbin/needrestart"); err != nil {
		return false
	}
	snippets, _ := fs.Glob(root, "etc/needrestart/conf.d/*.conf") // the pattern is valid
	var config string
	for _, name := range append([]string{"etc/needrestart/needrestart.conf"}, snippets...) {
		text, _ := fs.ReadFile(root, name) // an unreadable file has no exception
		config += string(text) + "\n"
	}
	config = regexp.MustCompile(`#.*`).ReplaceAllString(config, "")
	findAll := func(pattern string) [][]string { return regexp.MustCompile(pattern).FindAllStringSubmatch(config, -1) }

	if modes := findAll(`\{['"]?restart['"]?\}\s*=\s*['"](\w)`); len(modes) > 0 && modes[len(modes)-1][1] == "l" {
		return false // it only lists services
	}
	for _, setting := range findAll(`(?:override|blacklist)_rc[^;]*`) {
		// An entry is qr(PATTERN), which override_rc follows with a value.
		entries := regexp.MustCompile(`qr[(/](\S+)[)/]\s*\}?\s*(?:=>?\s*(\d))?`)
		for _, entry := range entries.FindAllStringSubmatch(setting[0], -1) {
			if matched, _ := regexp.MatchString(entry[1], "cluster-tasks.service"); matched && entry[2] != "1" {
				return false
			}
		}
	}
	return true
}
