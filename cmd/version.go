// This file determines the binary's version and implements `cluster version`.

package cmd

import (
	"fmt"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cmd/internal/binaries"
	"github.com/cluster/cluster/cmd/internal/cli"
)

// nextRelease is the release that development builds lead up to. It must be later than those in
// .ci/releases. .ci/version reads this line.
const nextRelease = "0.5.0"

// devVersion is the version of a development build whose commit is unknown.
const devVersion = nextRelease + "-dev"

// pseudoVersion matches the version that Go gives an untagged commit. Its groups are the lowest
// release that can follow the commit, the abbreviated commit, and the mark of uncommitted changes.
const pseudoVersion = `^v(\d+\.\d+\.\d+)-(?:.*\.)?\d{14}-([0-9a-f]{7})[0-9a-f]{5}(\+dirty)?$`

// versionIn returns the semantic version of this module in a binary, which may be another module's
// that embeds it. A tagged commit has its tag. Any other is a prerelease, as in .ci/version.
func versionIn(about *debug.BuildInfo) string {
	for _, m := range append([]*debug.Module{&about.Main}, about.Deps...) {
		if m.Path != binaries.ModulePath || m.Replace != nil {
			continue
		}
		if parts := regexp.MustCompile(pseudoVersion).FindStringSubmatch(m.Version); parts != nil {
			return developmentVersion(laterRelease(nextRelease, parts[1]), parts[2], parts[3] != "")
		}
		if tag, ok := strings.CutPrefix(m.Version, "v"); ok {
			return tag
		}
	}
	if commit, dirty := commitIn(about); about.Main.Path == binaries.ModulePath && len(commit) >= 7 {
		return developmentVersion(nextRelease, commit[:7], dirty)
	}
	return devVersion
}

func developmentVersion(release, commit string, dirty bool) string {
	if dirty {
		commit += ".dirty"
	}
	return release + "-dev+" + commit
}

// laterRelease returns the higher of two versions of the form MAJOR.MINOR.PATCH.
func laterRelease(a, b string) string {
	numbers := func(release string) []int {
		n := make([]int, 3)
		fmt.Sscanf(release, "%d.%d.%d", &n[0], &n[1], &n[2]) // the callers have checked the form
		return n
	}
	if slices.Compare(numbers(b), numbers(a)) > 0 {
		return b
	}
	return a
}

// versionCommand prints the version. Nodes parse the first line, the state format and the Drivers line
// before they install a binary.
func versionCommand(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "version", Short: "print the version of this program", Example: "cluster version", NoAgent: true,
		Run: func(c *cli.Context) error {
			c.Out.Line("Cluster v%s", app.Version)
			if revision := revision(); revision != "" {
				c.Out.Line("Revision %s", revision)
			}
			c.Out.Line("State format %d", agent.StateFormat())
			if len(app.Drivers) > 0 { // a node checks this line before it installs the binary
				names := "Drivers"
				for _, d := range app.Drivers {
					names += " " + d.Name
				}
				c.Out.Line("%s", names)
			}
			return nil
		},
	})
}

// revision returns the commit that the binary was built from, or "" if it was not built in a
// repository.
func revision() string {
	about, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	commit, dirty := commitIn(about)
	if commit != "" && dirty {
		return commit + "+changes"
	}
	return commit
}

// commitIn returns the commit of a binary's main module, "" if Go recorded none, and whether the
// working tree had uncommitted changes.
func commitIn(about *debug.BuildInfo) (commit string, dirty bool) {
	for _, s := range about.Settings {
		switch s.Key {
		case "vcs.revision":
			commit = s.Value
		case "vcs.modified":
			dirty = s.Value == "true"
		}
	}
	return commit, dirty
}
