package ui

import (
	"context"
	"errors"
	"html"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/logsearch"
	"github.com/cluster/cluster/server/api"
)

var webLog = &api.LogSource{Job: "shop-web", AllocID: cluster.ID{1}, AllocName: "shop-web.main[0]", Task: "main", TaskCount: 1, Stream: "stdout", NodeName: "attic"}

// selectLines returns the lines in a search's range, with a Tail the last of them.
func selectLines(all []api.LogLine, s api.LogSearch) []api.LogLine {
	lines := slices.DeleteFunc(slices.Clone(all), func(l api.LogLine) bool { return l.Time != 0 && !s.Overlaps(l.Time, l.Time) })
	if s.Tail > 0 {
		return lines[max(0, len(lines)-s.Tail):]
	}
	return lines
}

// serveLogs makes the fake API search these lines.
func (test *testUI) serveLogs(all []api.LogLine, gaps ...api.LogGap) {
	test.responses["GET "+api.LogsSearch.Path] = http.HandlerFunc(func(rw http.ResponseWriter, hr *http.Request) {
		s, err := logsearch.ParseQuery(hr.URL.Query())
		if err != nil {
			rw.Header().Set(cluster.HeaderError, string(cluster.CodeInvalid))
			http.Error(rw, err.Error(), http.StatusBadRequest)
			return
		}
		out, lines := logsearch.NewWriter(rw), selectLines(all, s)
		for _, gap := range gaps {
			out.Gap(gap)
		}
		if s.Tail > 0 {
			slices.Reverse(lines)
		}
		for _, line := range lines {
			out.Line(line)
		}
		out.End()
	})
}

func TestLogLinksVisitEveryLineOnce(t *testing.T) {
	for _, linesPerTime := range []int{1, 7, logPageLines, 2*logPageLines + 1, 10 * logPageLines} {
		w := newTestUI(t)
		var all []api.LogLine
		var want []string
		for i := range 3*logPageLines + 5 {
			all = append(all, api.LogLine{Source: webLog, Time: int64(1 + i/linesPerTime), Text: strconv.Itoa(i)})
			want = append(want, strconv.Itoa(i))
		}
		w.serveLogs(all)
		// walk follows a kind of link from a page, and returns the lines of each page and the last URL.
		walk := func(url, link string) (pages [][]string, last string) {
			for ; url != "" && len(pages) < 10; last, url = url, html.UnescapeString(findAll(w.get(url), `class="`+link+`" href="(.*?)"`)[0]) {
				pages = append(pages, findAll(w.get(url), `class="text">(\d+)<`))
			}
			return pages, last
		}
		pages, oldest := walk("/ui/logs?job=shop-web", "older")
		if slices.Reverse(pages); !slices.Equal(slices.Concat(pages...), want) {
			t.Errorf("%d lines per time, backwards: %v", linesPerTime, pages)
		}
		if pages, _ = walk(oldest, "newer"); !slices.Equal(slices.Concat(pages...), want) {
			t.Errorf("%d lines per time, forwards: %v", linesPerTime, pages)
		}
	}
}

func findAll(page *httptest.ResponseRecorder, pattern string) (all []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(page.Body.String(), -1) {
		all = append(all, match[1])
	}
	return all
}

func TestLogPageShowsTheSelectionAndWhatIsMissing(t *testing.T) {
	w := newTestUI(t)
	w.serveLogs([]api.LogLine{
		{Source: webLog, Text: "untimed"}, {Source: webLog, Time: 1e9, Text: "early"},
		{Source: webLog, Time: 2e9, Text: "\x1b[31mERROR\x1b[0m <b>disk"}, {Source: webLog, Time: 3e9, Text: "late"},
	}, api.LogGap{Kind: logsearch.GapUnreachable, Message: "node <cellar> is down"})
	page := api.LogPage{Job: "shop-web", Task: "main", Since: time.Unix(2, 0), Until: time.Unix(3, 0), Grep: "d.sk"}.Path()
	w.wantPage(page, `value="1970-01-01 00:00:02"`, `data-follow=""`, "Node &lt;cellar&gt; is down.", "without timestamps", `class="stdout error"`,
		"around=2000000000.0", "main[0]", `<span class="fg1">ERROR</span> &lt;b&gt;<mark>disk</mark>`, "!early", "!>late<")
	if sent := w.sent["GET "+api.LogsSearch.Path]; !strings.Contains(sent, "grep=d.sk&job=shop-web") || !strings.Contains(sent, "task=main") {
		t.Errorf("searched with %s", sent)
	}
	w.wantPage("/ui/logs?job=shop-web&around=2000000000.0", "from=3000000000", "early", "target", "ERROR", ">late<")

	file := w.get(strings.Replace(page, "?", "/download?", 1))
	const want = "- main[0] | untimed\n1970-01-01T00:00:02.000Z main[0] | ERROR <b>disk\n[Node <cellar> is down.]\n"
	if file.Body.String() != want || file.Header().Get("Content-Disposition") != "attachment; filename=shop-web.log" {
		t.Errorf("download: %v\n%s", file.Header(), file.Body)
	}
}

func TestNamesInADownloadAreText(t *testing.T) {
	w, source := newTestUI(t), *webLog
	source.AllocName = "shop-web.a\x1b[2J\nb[0]"
	w.serveLogs([]api.LogLine{{Source: &source, Text: "hello"}}, api.LogGap{Message: "node a\x1b[2J\nb is down"})
	if got, want := w.get("/ui/logs/download?job=shop-web").Body.String(), "- a b[0] | hello\n[Node a b is down.]\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLogPageNamesItsAllocationAndCutsLongLines(t *testing.T) {
	w := newTestUI(t)
	w.serveLogs([]api.LogLine{{Source: webLog, Time: 1, Text: strings.Repeat("x", maxShownLineBytes) + "surplus"}})
	page := api.LogPage{Job: "shop-web", Alloc: webLog.AllocID}.Path() + "&type=stdout"
	w.wantPage(page, "Only allocation "+webLog.AllocID.Short(), "the download has the whole line", "!surplus")
	checkContains(t, "the search", w.sent["GET "+api.LogsSearch.Path], webLog.AllocID.String(), "type=stdout")
	checkContains(t, "the download", w.get(strings.Replace(page, "?", "/download?", 1)).Body.String(), "xsurplus")
	w.wantPage("/ui/logs?job=shop-web", "!Only allocation")
}

func TestLogPageExplainsFailures(t *testing.T) {
	w := newTestUI(t)
	w.serveLogs(nil)
	for query, want := range map[string]string{
		"": "names no job or project", "job=a&since=yesterday": "is not a time", "job=a&grep=(": "put a backslash", "job=a&before=x": "position in the URL is invalid",
	} {
		w.expect(w.get("/ui/logs?"+query), http.StatusBadRequest, want)
	}
	w.responses["GET "+api.LogsSearch.Path] = `{"Source":{}}` + "\n0 1 one\n"
	if got := w.get("/ui/logs/download?job=a").Body.String(); !strings.Contains(got, "| one\n[This file is incomplete") {
		t.Errorf("an interrupted download: %s", got)
	}
	w.responses["GET "+api.LogsSearch.Path] = errDenied
	for _, path := range []string{"/ui/logs?job=a", "/ui/logs/download?job=a"} {
		w.expect(w.get(path), http.StatusForbidden, "Sign in")
	}
}

func TestProjectLogNamesItsServices(t *testing.T) {
	w, p := newProjectUI(t)
	w.responses["GET /v1/job/"+p.Services[0].JobID] = cluster.Job{Meta: map[string]string{cluster.MetaComposeProject: "kube.shop"}}
	p.Services = append(p.Services, api.ProjectService{Name: "worker", JobID: "shop-worker"})
	w.responses["GET /v1/job/shop-worker"] = cluster.Errorf(cluster.CodeNotFound, "job not found")
	w.serveLogs([]api.LogLine{{Source: webLog, Time: 1, Text: "hello"}})
	w.wantPage(w.get(shopPage+"/log").Header().Get("Location"), "All services", ">shop/web</option>", ">web[0]<", "hello")
	if sent := w.sent["GET "+api.LogsSearch.Path]; !strings.Contains(sent, "namespace=prod&project=kube.shop") {
		t.Errorf("searched with %s", sent)
	}
}

func TestPollLooksBackToWhereANodeFailed(t *testing.T) {
	now, earlier := time.Unix(1000, 0), "5"
	p := logPager{search: api.LogSearch{Grep: "rare"}}
	old := logWindow{lines: []api.LogLine{{Time: 7}}}
	if got := followFrom(now, earlier, p, old); got != now.Add(-followOverlap).UnixNano() {
		t.Errorf("a complete search continues at %d", got)
	}
	p.gaps = []api.LogGap{{Kind: logsearch.GapUnreachable}}
	if got := followFrom(now, earlier, p, old); got != 5 {
		t.Errorf("an incomplete search continues at %d", got)
	}
}

func TestStreamedResponseEndsItsHandlerWhenClosed(t *testing.T) {
	w, ended := newTestUI(t), make(chan error, 1)
	w.responses["GET /endless"] = http.HandlerFunc(func(rw http.ResponseWriter, hr *http.Request) {
		var err error
		for err == nil {
			_, err = io.WriteString(rw, "line\n")
		}
		ended <- hr.Context().Err()
	})
	local, _ := newLocalClient(w, httptest.NewRequest(http.MethodGet, "/ui/", nil), "")
	client, _ := local.streamingClient()
	body, err := client.Stream(t.Context(), "/endless", api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	if body.Close(); len(ended) == 0 || !errors.Is(<-ended, context.Canceled) {
		t.Error("the handler is still running, or was not canceled")
	}
}

func TestOnlyColorsOfEscapeSequencesApply(t *testing.T) {
	for line, want := range map[string]string{
		"\x1b[1;32mok\x1b[22m!\x1b[39m.":                       `<span class="fg2 bold">ok</span><span class="fg2">!</span>.`,
		"\x1b[97;41ma\x1b[mb":                                  `<span class="fg7 bg1">a</span>b`,
		"\x1b[38;5;196;4ma":                                    `<span class="fg1 underline">a</span>`,
		"\x1b[38;2;0;90;255ma\x1b[48:2::250:240:0mb":           `<span class="fg4">a</span><span class="fg4 bg3">b</span>`,
		"\x1b[8mhidden\x1b[2J\x1b[1A\x1b[?25l\x1b[>4;1m":       "hidden",
		"\x1b]8;;https://evil.example\x1b\\link\x1b]8;;\x1b\\": "link",
		"10%\r20%\r":             "10% 20%",
		"a\b\u202e\u009b\xff<i>": "a\ufffd&lt;i&gt;",
	} {
		plain, runs := parseColors(line)
		if got := highlight(plain, runs, nil); string(got) != want {
			t.Errorf("%q: got %s, want %s", line, got, want)
		}
	}
}

func FuzzLogLineHasOnlyOurMarkup(f *testing.F) {
	f.Add("\x1b[1;38;5;9mre\x1b[0md <script>\x1b]0;title\a", "e.")
	f.Add("\x1b[38;2m\x1b[48:5m\x1b[99999999999999999999m\xe2\x80\x1b[m\xae", "")
	markup := regexp.MustCompile(`<span class="((fg|bg)[0-7]|bold|faint|italic|underline| )+">|</span>|</?mark>`)
	f.Fuzz(func(t *testing.T, line, search string) {
		pattern, _ := regexp.Compile(search)
		plain, runs := parseColors(line)
		text := markup.ReplaceAllString(string(highlight(plain, runs, pattern)), "")
		if strings.ContainsAny(text, "<>\"\n\r") || strings.ContainsFunc(text, isControlChar) || !utf8.ValidString(text) || html.UnescapeString(text) != plain {
			t.Errorf("%q gives %q for the text %q", line, text, plain)
		}
	})
}
