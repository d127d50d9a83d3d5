// This file implements the log page, which searches the logs of a job or a project, and its download.
// The pages of jobs and projects embed its lines.

package ui

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"html/template"
	"io"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/internal/text/logmerge"
	"github.com/cluster/cluster/internal/text/logsearch"
	"github.com/cluster/cluster/server/api"
)

const (
	logsURL      = "/ui/logs"
	logPageLines = 300
	// maxShownLineBytes cuts a line in the page, but not in a download.
	maxShownLineBytes = 8 << 10
	// followOverlap is how far each poll looks back, for lines that reach their log file late.
	followOverlap = 30 * time.Second
	// timeFieldLayout is the format of the search form's times.
	timeFieldLayout = time.DateTime
)

func (h *handler) logRoutes() {
	h.pages.Handle("GET "+logsURL, h.sharedPageHandler(showLogs))
	h.pages.Handle("GET "+logsURL+"/download", h.pageHandler(downloadLogs))
	h.pages.Handle("GET /ui/jobs/{job}/log", h.pageHandler(func(v *pageRequest) error {
		key := parseJobKey(v.PathValue("job"))
		return v.redirect(logPageURL(key.Namespace, key.ID, ""))
	}))
	h.pages.Handle("GET /ui/projects/{project}/log", h.pageHandler(func(v *pageRequest) error {
		return v.redirect(logPageURL(v.project().Namespace, "", v.project().Name))
	}))
}

// logPageURL returns the URL of all logs of a job or a project.
func logPageURL(namespace, job, project string) string {
	return api.LogPage{Namespace: namespace, Job: job, Project: project}.Path()
}

// logSelection is what the log page's URL selects. In a project, Job selects one service.
type logSelection struct {
	api.LogPage
	Stream string
}

func parseLogSelection(q url.Values) (s logSelection, err error) {
	s.LogPage = api.LogPage{Namespace: cmp.Or(q.Get("namespace"), cluster.DefaultNamespace), Job: q.Get("job"), Project: q.Get("project"),
		Task: q.Get("task"), Grep: q.Get("grep")}
	s.Stream = q.Get("type")
	if s.Job == "" && s.Project == "" {
		return s, cluster.Errorf(cluster.CodeInvalid, "The URL names no job or project. Open the logs from the page of one.")
	}
	if text := q.Get("alloc"); text != "" {
		if s.Alloc, err = cluster.ParseID(text); err != nil {
			return s, cluster.Errorf(cluster.CodeInvalid, "%.40q is not a full allocation ID.", text)
		}
	}
	if s.Since, err = parseLogTime(q.Get("since")); err == nil {
		s.Until, err = parseLogTime(q.Get("until"))
	}
	return s, err
}

// parseLogTime reads RFC 3339, or a form field in UTC. It clamps the time to what a search can express.
func parseLogTime(text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	for _, layout := range []string{time.RFC3339, timeFieldLayout, "2006-01-02 15:04"} {
		if t, err := time.Parse(layout, text); err == nil {
			return lists.Sorted(slices.Values([]time.Time{time.Unix(0, 1), t, time.Unix(0, 1<<62)}), time.Time.Compare)[1].UTC(), nil
		}
	}
	return time.Time{}, cluster.Errorf(cluster.CodeInvalid, "%.40q is not a time. Use the form 2006-01-02T15:04:05Z.", text)
}

// url returns the URL of the selection, with further parameters as names and values.
func (s logSelection) url(params ...string) string {
	address := s.Path()
	for pair := range slices.Chunk(append([]string{"type", s.Stream}, params...), 2) {
		if pair[1] != "" {
			address += "&" + pair[0] + "=" + url.QueryEscape(pair[1])
		}
	}
	return address
}

// logChoice is an option of a select element.
type logChoice struct{ Label, Value string }

// logSearch returns the selection's search, and the project's services or the job's tasks. Logs outlive
// their job, so it works without them.
func (pr *pageRequest) logSearch(ctx context.Context, s logSelection) (search api.LogSearch, choices []logChoice) {
	search = api.LogSearch{Project: s.Project, Task: s.Task, Alloc: s.Alloc, Stream: s.Stream, Grep: s.Grep}
	if s.Job != "" {
		search.Jobs = []string{s.Job}
	}
	if !s.Since.IsZero() {
		search.Since = s.Since.UnixNano()
	}
	if !s.Until.IsZero() {
		search.Until = s.Until.UnixNano()
	}
	q, jobIDs, chosen := api.Query{Stale: true, Namespace: s.Namespace}, slices.Clone(search.Jobs), s.Task
	names := map[string]string{} // by value
	if s.Project != "" {
		chosen = s.Job
		if project, _, err := pr.Project(ctx, s.Project, q); err == nil {
			for _, service := range project.Services {
				names[service.JobID], jobIDs = s.Project+"/"+service.Name, append(jobIDs, service.JobID)
			}
		}
	}
	for _, id := range jobIDs {
		job, _, err := pr.Job(ctx, id, q)
		if err != nil { // it was purged or is not deployed yet, or the user may not read it
			continue
		}
		if s.Project == "" {
			for _, group := range job.TaskGroups {
				for _, task := range group.Tasks {
					names[task.Name] = task.Name
				}
			}
		} else if syncjob.ProjectOf(job) == s.Project { // the jobs of Kubernetes manifests have a prefix there
			search.Project = job.Meta[cluster.MetaComposeProject]
			break
		}
	}
	if chosen != "" && names[chosen] == "" {
		names[chosen] = chosen
	}
	for _, value := range slices.Sorted(maps.Keys(names)) {
		choices = append(choices, logChoice{names[value], value})
	}
	return search, choices
}

// logsPage is the log page.
type logsPage struct {
	logSelection
	Owner                  pageLink // the job or project
	Noun                   string   // for a source of lines
	Choices                []logChoice
	SinceField, UntilField string
	Rows                   []logRow
	Notes                  []string // what is missing
	Error                  string
	IsFiltered             bool
	OpensAtEnd             bool

	// These are URLs, or "" if there is no such page.
	Older, Newer, Oldest, Latest string
	Follow                       string // for the script to poll
	Unfiltered, Download         string
	Base                         string // for the script to add a cursor to
}

// logRow is a line in the log page.
type logRow struct {
	Cursor     string
	Time       time.Time
	Context    string // the URL of the unfiltered lines around it
	IsTarget   bool   // the page shows its context
	Label      string
	LabelColor uint32
	Source     *api.LogSource
	Level      string // "error", "warning" or ""
	Text       template.HTML
	IsCut      bool
}

func showLogs(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	q := v.URL.Query()
	s, err := parseLogSelection(q)
	if err != nil {
		return err
	}
	p, info := newLogsPage(s)
	if s.Project == "" {
		p.Owner.Label = v.jobName(ctx, cluster.JobKey{Namespace: s.Namespace, ID: s.Job})
		info.title = "Logs of " + p.Owner.Label
	}
	if p.Noun = "allocation"; p.Owner.Label != s.Job {
		p.Noun, info.section = "container", "applications"
	}
	pager := logPager{open: func(search api.LogSearch) (logResults, error) { return v.searchLogs(ctx, s.Namespace, search) }}
	pager.search, p.Choices = v.logSearch(ctx, s)
	w, err := readLogWindow(&pager, q)
	switch {
	case cluster.CodeOf(err) == cluster.CodeForbidden:
		return err
	case err != nil && ctx.Err() != nil:
		p.Error, info.status = "The search timed out. Choose a shorter time range, or download the lines.", http.StatusGatewayTimeout
	case err != nil:
		p.Error, info.status = capitalize(strings.TrimPrefix(err.Error(), "search logs: ")), statusOf(err)
	default:
		p.setWindow(w, q)
		p.Notes = logNotes(pager.gaps)
		if pager.hasUntimed {
			p.Notes = append(p.Notes, "Lines without timestamps are only in the download. An older version wrote them, or their index was lost.")
		}
		if !w.hasNewer && (s.Until.IsZero() || s.Until.After(v.now)) {
			p.Follow = s.url("from", strconv.FormatInt(followFrom(v.now, q.Get("from"), pager, w), 10))
		}
	}
	return v.render("logs", info, p)
}

func newLogsPage(s logSelection) (logsPage, pageInfo) {
	p := logsPage{logSelection: s, Base: s.url(), Download: strings.Replace(s.url(), "?", "/download?", 1),
		Owner: pageLink{s.Job, api.JobPage(cluster.JobKey{Namespace: s.Namespace, ID: s.Job})}}
	all, section := api.LogPage{Namespace: s.Namespace, Job: s.Job}, "jobs"
	if s.Project != "" {
		p.Owner, all, section = projectKey{s.Project, s.Namespace}.link(), api.LogPage{Namespace: s.Namespace, Project: s.Project}, "applications"
	}
	p.Unfiltered, p.IsFiltered = all.Path(), all.Path() != p.Base
	if !s.Since.IsZero() {
		p.SinceField = s.Since.Format(timeFieldLayout)
	}
	if !s.Until.IsZero() {
		p.UntilField = s.Until.Add(time.Second - 1).Format(timeFieldLayout)
	}
	return p, pageInfo{title: "Logs of " + p.Owner.Label, section: section}
}

// searchLogs starts a search whose results are not buffered.
func (pr *pageRequest) searchLogs(ctx context.Context, namespace string, search api.LogSearch) (logResults, error) {
	client, err := pr.streamingClient()
	if err != nil {
		return nil, err
	}
	results, err := client.SearchLogs(ctx, search, api.Query{Stale: true, Namespace: namespace})
	if cluster.ReasonOf(err) == cluster.ErrorUnknownRoute {
		return nil, cluster.Errorf(cluster.CodeRejected, "The server runs an older version that cannot search logs. Until it is upgraded, use the page of an allocation.")
	}
	return results, err
}

// readLogWindow returns the lines at the position in the URL. Without one, these are the last lines,
// unless the range has only a start.
func readLogWindow(p *logPager, q url.Values) (logWindow, error) {
	c, err := parseLogCursor(cmp.Or(q.Get("after"), q.Get("before"), q.Get("around"), cmp.Or(q.Get("from"), "0")+".0"))
	switch {
	case err != nil:
		return logWindow{}, err
	case q.Has("after"):
		return p.after(c, logPageLines)
	case q.Has("before"):
		return p.before(c, logPageLines)
	case q.Has("around"):
		return p.around(c.time, logPageLines)
	case q.Has("from"):
		p.search.Since = max(p.search.Since, c.time)
	case p.search.Since != 0 && p.search.Until == 0:
		return p.after(logCursor{}, logPageLines)
	}
	return p.before(logCursor{}, logPageLines)
}

// followFrom returns the time from which the next poll searches, so that a search for a rare text does not
// read the whole archive each time. previous is that of this request, if it is a poll.
func followFrom(now time.Time, previous string, p logPager, w logWindow) int64 {
	from := max(0, now.Add(-followOverlap).UnixNano())
	if p.search.Grep == "" { // continue at the last line, because the node's clock may be behind
		if len(w.lines) == 0 {
			return 0
		}
		from = min(from, w.lines[len(w.lines)-1].Time)
	}
	isIncomplete := slices.ContainsFunc(p.gaps, func(g api.LogGap) bool { return g.Kind == logsearch.GapUnreachable })
	if at, err := strconv.ParseInt(previous, 10, 64); err == nil && isIncomplete {
		from = min(from, at)
	}
	return from
}

// setWindow sets the rows, and the links to other windows.
func (p *logsPage) setWindow(w logWindow, q url.Values) {
	var pattern *regexp.Regexp
	if p.Grep != "" {
		pattern, _ = regexp.Compile(p.Grep) // the search has validated it
	}
	unfiltered := logSelection{LogPage: api.LogPage{Namespace: p.Namespace, Job: p.Job, Project: p.Project, Task: p.Task}}
	target, _ := parseLogCursor(q.Get("around"))
	at := w.start
	for _, line := range w.lines {
		at = at.next(line.Time)
		plain, runs := parseColors(line.Text[:min(len(line.Text), maxShownLineBytes)])
		label := p.label(line.Source)
		p.Rows = append(p.Rows, logRow{Cursor: at.String(), Time: time.Unix(0, line.Time).UTC(), Source: line.Source,
			Context: unfiltered.url("around", logCursor{time: line.Time}.String()), IsTarget: line.Time == target.time,
			Label: label, LabelColor: 2 + crc32.ChecksumIEEE([]byte(label))%5,
			Level: logLevel(plain), Text: highlight(plain, runs, pattern), IsCut: len(line.Text) > maxShownLineBytes})
		at.skip++
	}
	first := w.start.String()
	if len(p.Rows) > 0 {
		first = p.Rows[0].Cursor
	} else if q.Has("before") {
		at, _ = parseLogCursor(q.Get("before"))
	}
	if w.hasOlder {
		p.Older = p.url("before", first)
	}
	if w.hasNewer {
		p.Newer = p.url("after", at.String())
	}
	p.Oldest, p.Latest = p.url("after", logCursor{}.String()), p.url("before", logCursor{}.String())
	p.OpensAtEnd = q.Has("before") || !q.Has("after") && !q.Has("around") && !w.hasNewer
}

// label names a line's allocation, and its task if there are several.
func (s logSelection) label(source *api.LogSource) string {
	if source.Container != "" {
		return source.Container
	}
	name := source.AllocName
	if s.Project != "" { // the services' groups can have the same name
		name = strings.TrimPrefix(source.Service(), s.Project+"-") + name[max(0, strings.LastIndexByte(name, '[')):]
	}
	return logmerge.Label(source.Job, name, source.Task, source.TaskCount)
}

// levelPattern matches a severity as text, logfmt and JSON logs write it.
var levelPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\b(ERROR|FATAL|PANIC|CRITICAL|WARN|WARNING|INFO|DEBUG)\b|(?i:(?:level"?[=:] ?"?|\[)(error|fatal|panic|crit|warn|info|debug))`)
})

// logLevel returns "error" or "warning" if a line starts with such a severity.
func logLevel(plain string) string {
	found := levelPattern().FindStringSubmatch(plain[:min(len(plain), 120)])
	if found == nil {
		return ""
	}
	switch strings.ToLower(found[1] + found[2])[:4] {
	case "info", "debu":
		return ""
	case "warn":
		return "warning"
	}
	return "error"
}

// logNotes returns each gap's message once, as a sentence.
func logNotes(gaps []api.LogGap) (notes []string) {
	for _, gap := range gaps {
		text := capitalize(gap.Message) + "."
		if gap.Kind == logsearch.GapOlderNode {
			text += " The page of each allocation has them."
		}
		if !slices.Contains(notes, text) {
			notes = append(notes, text)
		}
	}
	return notes
}

// downloadLogs sends all lines of the selection as a file, followed by notes on what is missing.
func downloadLogs(v *pageRequest) error {
	s, err := parseLogSelection(v.URL.Query())
	if err != nil {
		return err
	}
	ctx, cancel := v.withTimeout()
	defer cancel()
	search, _ := v.logSearch(ctx, s)
	results, err := v.searchLogs(v.Context(), s.Namespace, search)
	if err != nil {
		return err
	}
	defer results.Close()
	file := &downloadWriter{ResponseWriter: v.w, name: strings.ReplaceAll(cmp.Or(s.Job, s.Project), "/", "-") + ".log"}
	file.WriteHeader(http.StatusOK)
	http.NewResponseController(v.w).SetWriteDeadline(time.Time{})
	out := bufio.NewWriter(file)
	defer out.Flush()
	for {
		line, err := results.Next()
		if err != nil {
			notes := logNotes(results.Gaps())
			if !errors.Is(err, io.EOF) {
				notes = append(notes, "This file is incomplete: "+err.Error())
			}
			for _, note := range notes {
				fmt.Fprintf(out, "[%s]\n", plainText(note))
			}
			return nil
		}
		at := "-"
		if line.Time != 0 {
			at = time.Unix(0, line.Time).UTC().Format("2006-01-02T15:04:05.000Z")
		}
		if _, err := fmt.Fprintf(out, "%s %s | %s\n", at, plainText(s.label(line.Source)), plainText(line.Text)); err != nil {
			return nil // the browser has disconnected
		}
	}
}
