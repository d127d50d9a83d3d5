package browser

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
)

// loggingJob prints a file and what is appended to it. Its parameters are the name and the file.
const loggingJob = `job %q {
  group "web" {
    task "server" {
      driver = "raw_exec"
      config {
        command = "tail"
        args    = ["-n", "+1", "-f", %q]
      }
    }
  }
}
`

const sampleLines = "\x1b[32mINFO\x1b[0m \x1b[1mGET\x1b[0m /cart \x1b[36m200\x1b[0m in 12 ms\n" +
	"\x1b[33mWARN\x1b[0m slow query: SELECT id, name, price FROM products WHERE category = 'books' ORDER BY price DESC LIMIT 100 OFFSET 2000\n" +
	"\x1b[97;41mERROR\x1b[0m payment failed: \x1b]8;;https://evil.example\x1b\\details\x1b]8;;\x1b\\ <img src=x onerror=alert(1)>\n"

// consecutiveRows is true if the numbered lines in the view have no gap and no duplicate.
const consecutiveRows = `[...document.querySelectorAll(".log-view .text")].map(e => e.textContent.match(/^line (\d+)$/)?.[1]).filter(Boolean)
	.every((n, i, all) => i == 0 || n == +all[i - 1] + 1)`

func TestLogViewScrollsSearchesAndFollows(t *testing.T) {
	for _, width := range []int64{phone, desktop} {
		t.Run(fmt.Sprint(width), func(t *testing.T) {
			t.Parallel()
			p := open(t, width)
			name, file := fmt.Sprint("shop-", width), filepath.Join(t.TempDir(), "output")
			next := 1
			write := func(count int, text string) {
				out, err := os.OpenFile(file, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
				if err != nil {
					t.Fatal(err)
				}
				defer out.Close()
				var lines strings.Builder
				for end := next + count; next < end; next++ {
					fmt.Fprintf(&lines, "line %d\n", next)
				}
				out.WriteString(lines.String() + text)
			}
			write(3500, sampleLines) // more than the view holds
			submit(t, name, fmt.Sprintf(loggingJob, name, file))
			p.do(call(emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: "Asia/Kolkata"}))
			signIn(p)
			p.visit("/ui/jobs/" + name + "@default")
			p.see("payment failed: details <img")
			p.screenshot("logs-embedded")

			p.press("Search and download logs")
			p.see("Following")
			p.press("Pause")
			write(2, "")
			p.press("Follow")
			p.see("line 3502")
			p.until("colors, and no markup of the task", `document.querySelector(".text .fg2") && !document.querySelector(".text a, .text img")`)
			p.screenshot("logs-following")
			p.until("the first line", `(document.querySelector(".viewport").scrollTop = 0, document.querySelector(".text").textContent == "line 1")`)
			p.until("a bounded view without gaps", `document.querySelectorAll(".text").length <= 3000 && `+consecutiveRows)
			write(700, "") // more than a poll returns
			p.until("the last line", `(document.querySelector(".viewport").scrollTop = 1e9, document.querySelector("ol").lastChild.textContent.endsWith("line 4202"))`)
			p.until("no gaps", consecutiveRows)

			p.fill("Search the logs", "line 12.4$")
			p.press("Search")
			p.until("the matches", `document.querySelectorAll(".text").length == 10 && document.querySelectorAll(".text mark").length == 10`)
			p.screenshot("logs-search")
			download := get(p, chromedp.Evaluate[string](`(r => (r.open("GET", document.querySelector("[href*=download]").href, false), r.send(), r.responseText))(new XMLHttpRequest())`))
			if strings.Count(download, "\n") != 10 || !strings.HasSuffix(download, "web[0] | line 1294\n") {
				t.Errorf("download:\n%s", download)
			}
			p.click(`//a[@class="at"]`)
			p.until("the context", `!document.querySelector(".text mark") && document.querySelector(".target")`)

			p.visit("/ui/logs?job=" + name + "&since=2020-01-01T00:00:00Z")
			p.until("the range in local time", `document.querySelector("[name=since]").value.startsWith("2020-01-01 05:30")`)
			p.press("Search")
			p.until("the same range", `location.search.includes("since=2020-01-01T00%3A00%3A00.000Z")`)

			p.do(call(emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: true}))
			p.visit("/ui/logs?job=" + name)
			p.see("line 4202")
			p.screenshot("logs-no-script")
			p.load(get(p, chromedp.Evaluate[string](`document.querySelector(".older").href`)))
			p.see("line 3902\nNewer lines")
		})
	}
}
