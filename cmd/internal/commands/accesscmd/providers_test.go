package accesscmd

import (
	"strings"
	"testing"
)

func TestParseProject(t *testing.T) {
	const github, gitlab = " github https://token.actions.githubusercontent.com", " gitlab https://gitlab.com"
	for _, c := range []struct{ project, at, want string }{
		{"acme/shop", "", "acme/shop" + github},
		{"acme/shop", "https://github.com", "acme/shop" + github},
		{"https://www.github.com/acme/shop/tree/main", "", "acme/shop" + github},
		{"git@github.com:acme/shop.git", "", "acme/shop" + github},
		{"acme/backend/shop", "gitlab", "acme/backend/shop" + gitlab},
		{"https://gitlab.com/acme/shop/-/tree/main", "", "acme/shop" + gitlab},
		{"ssh://git@gitlab.example:2222/acme/shop.git", "", "acme/shop gitlab-example https://gitlab.example"},
		{"https://git.example/acme/shop/-/pipelines", "", "acme/shop git-example https://git.example"},
		{"https://git.example:8443/acme/shop", "gitlab", "acme/shop git-example-8443 https://git.example:8443"},
		{"https://git.example/lab/acme/shop", "https://git.example/lab/", "acme/shop git-example https://git.example/lab"},
		{"https://git.example/acme/shop", "github", "acme/shop git-example https://git.example/_services/token"},
		{"https://github.acme.example/acme/shop", "", "acme/shop github-acme-example https://github.acme.example/_services/token"},
		{"acme/shop", "https://code.github-team.example", "acme/shop code-github-team-example https://code.github-team.example"},
		{"https://acme.ghe.com/acme/shop", "", "acme/shop acme-ghe-com https://token.actions.acme.ghe.com"},

		{"https://git.example/acme/shop", "", "error: add pipeline: cannot tell which software git.example runs"},
		{"https://codeberg.org/acme/shop", "", "error: add pipeline: codeberg.org is neither"},
		{"acme/shop", "https://bitbucket.org", "error: add pipeline: bitbucket.org is neither"},
		{"https://gitlab.com/acme/shop", "https://gitlab.example", "error: read flag -project"},
		{"https://gitlab.com/acme/-/issues", "", "error: read flag -project"},
	} {
		path, provider, err := parseProject(c.project, c.at)
		got := path + " " + provider.name + " " + provider.issuer
		if err != nil {
			got = "error: " + err.Error()
		}
		if got != c.want && (err == nil || !strings.HasPrefix(got, c.want)) {
			t.Errorf("%s at %q:\n got %s\nwant %s", c.project, c.at, got, c.want)
		}
	}
}

// FuzzParseProject checks that an accepted project is plain text in a selector.
func FuzzParseProject(f *testing.F) {
	f.Add("https://gitlab.com/acme/shop/-/tree/main", "")
	f.Add(`git@github.com:a/b" or "1`, "github")
	f.Fuzz(func(t *testing.T, project, at string) {
		if path, _, err := parseProject(project, at); err == nil && strings.ContainsAny(path, "\"\\ \n") {
			t.Errorf("%q is accepted as %q", project, path)
		}
	})
}
