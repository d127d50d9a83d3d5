// This file implements the routes of the settings pages, and what those pages share.

package ui

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

var (
	channelsLink = pageLink{"Notification channels", "/ui/settings/notifications"}
	backupsLink  = pageLink{"Backup destinations", "/ui/settings/backups"}
	classesLink  = pageLink{"Storage classes", "/ui/settings/storage"}
)

func (h *handler) settingsRoutes() {
	h.pages.Handle("GET /ui/settings", h.pageHandler(showSettings))
	h.pages.Handle("GET "+channelsLink.URL, h.pageHandler(showChannels))
	h.pages.Handle("POST "+channelsLink.URL, h.pageHandler(changeChannel))
	h.handleForm(channelsLink.URL+"/edit", editChannel)
	h.pages.Handle("GET "+backupsLink.URL, h.pageHandler(showDestinations))
	h.pages.Handle("POST "+backupsLink.URL, h.pageHandler(changeDestination))
	h.handleForm(backupsLink.URL+"/add", addDestination)
	h.handleForm(backupsLink.URL+"/policy", editBackupPolicy)
	h.pages.Handle("GET "+classesLink.URL, h.pageHandler(showClasses))
	h.pages.Handle("POST "+classesLink.URL, h.pageHandler(changeClass))
	h.handleForm(classesLink.URL+"/add", addClass)
}

// handleForm routes a form's page and its submission to serve.
func (h *handler) handleForm(path string, serve func(*pageRequest) error) {
	h.pages.Handle("GET "+path, h.pageHandler(serve))
	h.pages.Handle("POST "+path, h.pageHandler(serve))
}

// showSettings leads to the first page that the user may read.
func showSettings(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	if v.isOperator(ctx) {
		return v.redirect(channelsLink.URL)
	}
	return v.redirect(classesLink.URL)
}

func (pr *pageRequest) isOperator(ctx context.Context) bool {
	may, _ := pr.May(ctx, api.WriteOperator, cluster.AllNamespaces, "")
	return may
}

// withTestTimeout is like withTimeout, for requests that wait for a receiver, a bucket or a share.
func (pr *pageRequest) withTestTimeout() (context.Context, context.CancelFunc) {
	return context.WithTimeout(pr.Context(), 2*time.Minute)
}

// settingsNotices maps the done parameter to the notice shown after an action.
var settingsNotices = map[string]string{
	"channel": "The channel was saved. Test it to see that messages arrive.", "sent": "The receiver has accepted the test message.",
	"deleted": "The channel was deleted.", "kept": "It was deleted. Its files were kept.", "default": "The default class was changed.",
	"policy": "The backup policy was saved.", "unscheduled": "The backup policy was removed. Existing backups were kept.",
}

// testResults returns the page for the tests of a destination or a share.
func testResults[T api.DestinationResult | api.ShareTestResult](title string, results []T, next pageLink) resultPage {
	p := resultPage{Title: title, Text: "The test has passed.", Next: next}
	for _, r := range results {
		switch r := any(r).(type) {
		case api.DestinationResult:
			p.Nodes = append(p.Nodes, nodeResult{Node: r.Node, Error: r.Error})
			if r.Warning != "" {
				p.Warnings = append(p.Warnings, "node "+r.Node+": "+r.Warning)
			}
		case api.ShareTestResult:
			p.Nodes = append(p.Nodes, nodeResult{Node: r.Node, Error: r.Error})
		}
	}
	if p.Failed = slices.ContainsFunc(p.Nodes, func(r nodeResult) bool { return r.Error != "" }); p.Failed {
		p.Text = "The nodes that failed the test cannot use it. Fix them, and test it again."
	}
	return p
}
