package browser

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
)

// webJob is pasted into the job editor.
const webJob = `job "%s" {
  ui {
    description = "Storefront."
  }
  group "web" {
    count = 3
    update {
      max_parallel     = 1
      min_healthy_time = "1s"
    }
    network {
      port "http" {}
    }
    service {
      name     = "%[1]s"
      port     = "http"
      provider = "nomad"
      check {
        type     = "http"
        path     = "/health"
        interval = "1s"
        timeout  = "1s"
      }
    }
    task "server" {
      driver = "raw_exec"
      config {
        command = "%s"
        args    = ["-version", "1"]
      }
    }
  }
}
`

// settle waits until the job is healthy and its page has no transient messages, which would move
// buttons during a click.
func (p *tab) settle() {
	p.t.Helper()
	p.until("the page to settle", `document.querySelector(".banner.healthy") && !document.getElementById("rollout") && !document.querySelector(".notice")`)
}

// TestJobWorkflow runs, inspects, edits and reverts a job in the web UI.
func TestJobWorkflow(t *testing.T) {
	for _, width := range []int64{phone, desktop} {
		t.Run(fmt.Sprint(width), func(t *testing.T) {
			if width == phone {
				slow(t)
			}
			t.Parallel()
			p := open(t, width)
			name := fmt.Sprintf("shop-%d", width)
			text := fmt.Sprintf(webJob, name, os.Getenv("HELLO_BIN"))
			signIn(p)

			p.visit("/ui/jobs/run")
			p.fill("Job file", text)
			p.press("Plan")
			p.see("Plan: create " + name)
			p.screenshot("run-new")
			t.Cleanup(func() { remove(t, name) })
			p.press("Run " + name)
			p.see("web 3 of 3")
			p.until("all allocations to be healthy", `document.querySelector(".banner.healthy")`)

			p.press("Edit…")
			p.fill("Job file", strings.Replace(text, `"1"`, `"2"`, 1))
			p.press("Plan")
			p.see("Plan: update " + name)
			p.screenshot("run-change")
			p.press("Run " + name)
			p.see("Deploying version 1")
			p.screenshot("rollout")
			p.settle()

			p.press("Scale…")
			p.screenshot("scale")
			p.fill("Count for group web", "4")
			p.press("Scale web")
			p.see("web 4 of 4")
			p.settle()

			p.press(name + ".web[3]")
			p.press("stderr")
			p.see("hello 2 listens on")
			p.screenshot("logs")
			p.press("Open terminal")
			p.see("Connected")
			p.do(call(input.InsertText, input.InsertTextParams{Text: "echo $((6*7)) $NOMAD_JOB_NAME"}), chromedp.KeyEvent("\r"))
			p.see("42 " + name)
			p.screenshot("terminal")
			p.press(name + ".web[3]")
			p.press(name)

			p.pressIn("v0", "Revert…")
			p.screenshot("revert")
			p.press("Revert to version 0")
			p.see("Reverting to the earlier version.")
			p.until("the rollback to finish", `document.querySelector(".banner.healthy")`)
			p.screenshot("reverted")
		})
	}
}

// TestOpenDialogDoesNotChangeAction checks that an open restart dialog does not turn into a purge
// dialog when another user stops the job.
func TestOpenDialogDoesNotChangeAction(t *testing.T) {
	slow(t)
	p := open(t, desktop)
	signIn(p)
	service(t, "quiz", "", 1, 100, `[]`, "")
	p.visit("/ui/jobs/quiz")
	p.until("the allocation", `document.querySelector(".banner.healthy")`)
	p.press("Restart…")
	p.see("Restart quiz")
	cluster(t, "job", "stop", "-detach", "quiz")
	p.until("the purge dialog", `[...document.querySelectorAll("summary")].some(s => s.textContent === "Purge…")`)
	if get(p, chromedp.Evaluate[bool](`!!document.querySelector("details.dialog[open]")`)) {
		t.Errorf("a dialog is open that the user did not open:\n%s", p.describe())
	}
}

// TestDialogInputSurvivesRefresh checks that a half-filled dialog survives changes to the job, and
// that Escape closes it.
func TestDialogInputSurvivesRefresh(t *testing.T) {
	slow(t)
	p := open(t, desktop)
	signIn(p)
	service(t, "draft", "", 1, 100, `[]`, "")
	p.visit("/ui/jobs/draft")
	p.settle()
	const number = `document.querySelector("details.dialog[open] input[name=count]")`
	p.press("Scale…")
	p.do(chromedp.Evaluate[chromedp.Void](number+`.focus()`), chromedp.Evaluate[chromedp.Void](number+`.select()`), call(input.InsertText, input.InsertTextParams{Text: "7"}))
	cluster(t, "job", "scale", "-detach", "draft", "2") // the page gains sections while the second allocation starts
	p.until("the next version to be deployed", `document.querySelector("#v1") && document.querySelector(".banner.healthy")`)
	if !get(p, chromedp.Evaluate[bool](number+`?.value === "7" && document.activeElement === `+number)) {
		t.Errorf("the input lost its value or the focus:\n%s", p.describe())
	}
	p.do(chromedp.KeyEvent("\u001b"))
	p.until("the dialog to close", `!document.querySelector("details.dialog[open]")`)
}

// delayedJob has a task that starts only once a file exists.
const delayedJob = `job "late" {
  group "late" {
    task "first" {
      driver = "raw_exec"
      lifecycle {
        hook = "prestart"
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "until [ -e %s ]; do sleep 0.1; done"]
      }
    }
    task "second" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo it begins; exec sleep 1000"]
      }
    }
  }
}
`

// TestLogViewStartsWithTask opens the log page before the task has started.
func TestLogViewStartsWithTask(t *testing.T) {
	slow(t)
	p := open(t, desktop)
	signIn(p)
	begin := filepath.Join(t.TempDir(), "go")
	submit(t, "late", fmt.Sprintf(delayedJob, begin))
	p.visit("/ui/jobs/late")
	p.press("late.late[0]")
	p.press("second: stdout")
	p.see("No output yet.")
	if err := os.WriteFile(begin, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	p.see("it begins")
}
