// This file implements the home page's list of applications.

package ui

import (
	"context"
	"net/http"
	"net/url"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

const (
	applicationsPerPage = 25
	// minFilteredApplications is the number from which the list has a filter.
	minFilteredApplications = 10
	maxURLsPerApplication   = 2
)

var applicationsLink = pageLink{"Applications", "/ui/"}

// applicationList is one page of the applications.
type applicationList struct {
	Rows       []applicationRow
	Total      int
	Find       string
	HasFilter  bool
	Prev, Next string // URLs of the neighboring pages, or ""
	Error      string // why there is no list
	Usage      usageReport
}

type applicationRow struct {
	api.Application
	ID, Address string
	MoreURLs    int
	Usage       usageCells
}

// applications reads the page of the list that the request selects, with two requests however long it is.
func (pr *pageRequest) applications(ctx context.Context, waitForUsage bool) (applicationList, error) {
	l, at := applicationList{Find: pr.filterText()}, parsePageNumber(pr.URL.Query().Get("page"))
	q := api.Query{Stale: true, Namespace: cluster.AllNamespaces}
	list, _, err := pr.Applications(ctx, l.Find, at*applicationsPerPage, applicationsPerPage, q)
	if last := max(list.Matches-1, 0) / applicationsPerPage; err == nil && at > last { // the list has shrunk
		at = last
		list, _, err = pr.Applications(ctx, l.Find, at*applicationsPerPage, applicationsPerPage, q)
	}
	if err != nil {
		l.Error = "Cannot list the applications: " + err.Error() + "."
		return l, err
	}
	l.Total, l.HasFilter = list.Total, list.Total >= minFilteredApplications || l.Find != ""
	home := &url.URL{Path: applicationsLink.URL, RawQuery: pr.URL.RawQuery}
	if at > 0 {
		l.Prev = pageURL(home, at-1)
	}
	if (at+1)*applicationsPerPage < list.Matches {
		l.Next = pageURL(home, at+1)
	}
	var projects, jobs []string
	for _, a := range list.Applications {
		if a.JobID == "" {
			projects = append(projects, a.Name)
		} else {
			jobs = append(jobs, a.JobID)
		}
	}
	usageURL := "/ui/usage?" + url.Values{"find": {l.Find}, "page": {strconv.Itoa(at)}}.Encode()
	l.Usage = pr.usage(ctx, usageURL, waitForUsage, cluster.AllNamespaces, projects, jobs)
	for _, a := range list.Applications {
		l.Rows = append(l.Rows, newApplicationRow(a, l.Usage))
	}
	return l, nil
}

func newApplicationRow(a api.Application, usage usageReport) applicationRow {
	row := applicationRow{Application: a, Address: api.ProjectPage(a.Namespace, a.Name)}
	if a.JobID != "" {
		row.Address = jobURL(a.Namespace, a.JobID)
	}
	row.ID = "app" + row.Address
	row.URLs, row.MoreURLs = truncate(a.URLs, maxURLsPerApplication)
	row.Usage = usage.cells(row.ID, func(t *api.TaskUsage) bool {
		return t.Namespace == a.Namespace && (t.JobID == a.JobID || a.JobID == "" && t.Project == a.Name)
	})
	return row
}

// showApplicationUsage shows only the list, and waits for its usage.
func showApplicationUsage(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	list, err := v.applications(ctx, true)
	if err != nil {
		return err
	}
	v.renderStatic(http.StatusOK, "usage", "Usage", usagePage{Back: applicationsLink, Applications: &list})
	return nil
}

// usagePage has the table of either the home page or a project's page.
type usagePage struct {
	Back         pageLink
	Applications *applicationList
	Services     *serviceTable
}
