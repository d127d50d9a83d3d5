package cmd

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	markdownLink = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	codeSpan     = regexp.MustCompile("``.*?``|`[^`\n]*`")
	heading      = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor  = regexp.MustCompile(`[^\pL\pN _-]`)
	manualPath   = regexp.MustCompile(`docs/[\w/-]+\.md(#[\w-]+)?`)
)

// withoutCodeBlocks returns a page without its fenced blocks, whose comments look like headings.
func withoutCodeBlocks(text string) string {
	var prose strings.Builder
	inBlock := false
	for line := range strings.Lines(text) {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			inBlock = !inBlock
		} else if !inBlock {
			prose.WriteString(line)
		}
	}
	return prose.String()
}

// anchors returns the fragments that GitHub generates for the headings of a page.
func anchors(text string) []string {
	var all []string
	seen := map[string]int{}
	for _, match := range heading.FindAllStringSubmatch(withoutCodeBlocks(text), -1) {
		anchor := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(match[1]), ""), " ", "-")
		if seen[anchor]++; seen[anchor] > 1 {
			anchor = fmt.Sprintf("%s-%d", anchor, seen[anchor]-1)
		}
		all = append(all, anchor)
	}
	return all
}

// localLinks returns the targets of a page's links within the repository, as paths from its root.
func localLinks(page, text string) []string {
	var targets []string
	for _, match := range markdownLink.FindAllStringSubmatch(codeSpan.ReplaceAllString(withoutCodeBlocks(text), ""), -1) {
		switch link := match[1]; {
		case strings.Contains(link, "://"):
		case strings.HasPrefix(link, "#"):
			targets = append(targets, page+link)
		default:
			targets = append(targets, path.Join(path.Dir(page), link))
		}
	}
	return targets
}

func checkLink(t *testing.T, from, target string, all map[string]string) {
	t.Helper()
	file, fragment, hasFragment := strings.Cut(target, "#")
	checkFile(t, from, file)
	if hasFragment && !slices.Contains(anchors(all[file]), fragment) {
		t.Errorf("%s links to %s, but that page has no such heading", from, target)
	}
}

// TestLinks checks the file and the heading of every link between pages. It does not follow
// external links, which would need the network.
func TestLinks(t *testing.T) {
	all, count := docPages(t), 0
	for page, text := range all {
		for _, target := range localLinks(page, text) {
			checkLink(t, page, target, all)
			count++
		}
	}
	if count < len(all) {
		t.Errorf("found only %d links in %d pages", count, len(all))
	}
}

// TestLinksFromCode checks the pages that messages, comments and scripts refer to.
func TestLinksFromCode(t *testing.T) {
	all, count := docPages(t), 0
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case name == ".git" && entry.IsDir():
			return fs.SkipDir
		case entry.Type().IsRegular() && slices.Contains([]string{".go", ".html", ".hcl", ".sh", ".txt"}, path.Ext(name)):
			for _, target := range manualPath.FindAllString(readRepoFile(t, name), -1) {
				checkLink(t, name, target, all)
				count++
			}
		}
		return nil
	})
	if err != nil || count == 0 {
		t.Errorf("found %d links: %v, want at least 1", count, err)
	}
}

func TestIndexListsEveryPage(t *testing.T) {
	const index = "docs/README.md"
	all := docPages(t)
	listed := localLinks(index, all[index])
	for page := range all {
		if strings.HasPrefix(page, "docs/") && page != index && !slices.Contains(listed, page) {
			t.Errorf("%s does not list %s", index, page)
		}
	}
}

// TestSearchTerms checks that common search terms lead to the right page: the term is in that
// page's row of the index, and on the page itself.
func TestSearchTerms(t *testing.T) {
	rows := strings.Split(strings.ToLower(readRepoFile(t, "docs/README.md")), "\n")
	for page, terms := range map[string][]string{
		"getting-started/install.md":        {"uninstall"},
		"guides/access-control.md":          {"acl", "audit log"},
		"guides/autoscaling.md":             {"autoscaling", "scale to zero"},
		"guides/backups.md":                 {"restore", "retention"},
		"guides/deployments.md":             {"rollback", "rolling update", "canary"},
		"guides/health-checks.md":           {"health check"},
		"guides/ingress.md":                 {"load balancer", "reverse proxy", "virtual ip"},
		"guides/logs.md":                    {"log rotation"},
		"guides/network-policy.md":          {"network policy"},
		"guides/periodic-jobs.md":           {"cron"},
		"guides/tls-certificates.md":        {"tls"},
		"guides/volumes.md":                 {"persistent volume"},
		"operations/backup-and-recovery.md": {"disaster recovery"},
		"operations/high-availability.md":   {"high availability", "quorum"},
		"operations/nodes.md":               {"garbage collection"},
		"operations/troubleshooting.md":     {"troubleshooting"},
	} {
		text := strings.ToLower(readRepoFile(t, "docs/"+page))
		for _, term := range terms {
			if !strings.Contains(text, term) {
				t.Errorf("%s does not mention %q", page, term)
			}
			if !slices.ContainsFunc(rows, func(row string) bool {
				return strings.Contains(row, "("+page+")") && strings.Contains(row, term)
			}) {
				t.Errorf("the index does not mention %q in the row of %s", term, page)
			}
		}
	}
}
