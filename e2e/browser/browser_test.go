package browser

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
)

// waitTimeout limits every wait. Some take 10 seconds on an idle host, and the browser is several
// times slower while the other end-to-end tests run.
const waitTimeout = 90 * time.Second

// uiURL is the address of an agent's web UI, and screenshotDir is where screenshots are saved.
var uiURL, screenshotDir = os.Getenv("CLUSTER_UI"), os.Getenv("CLUSTER_SCREENSHOTS")

// hostAddress is the address of the node and its ingress. It is only set for the tests of projects.
var hostAddress = os.Getenv("CLUSTER_HOST")

// browser is shared by all tests.
var browser context.Context

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	if uiURL == "" {
		return m.Run()
	}
	home, err := os.MkdirTemp("", "browser")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(home)
	owner, err := prepareHome(home)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath("chromium"), chromedp.UserDataDir(filepath.Join(home, "profile")),
		chromedp.Env("HOME="+home, "XDG_CONFIG_HOME="+home, "XDG_CACHE_HOME="+home, "XDG_RUNTIME_DIR="+home), chromedp.NoSandbox, // it loads only the test's own pages
		chromedp.Flag("host-resolver-rules", "MAP *.home.arpa "+cmp.Or(hostAddress, "127.0.0.1")),
		chromedp.ModifyCmdFunc(func(cmd *exec.Cmd) {
			cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Credential: owner}
		}))
	programs, end := chromedp.NewExecAllocator(context.Background(), options...)
	defer end()
	var leave context.CancelFunc
	browser, leave = chromedp.NewContext(programs)
	defer leave()
	if err := chromedp.Do(browser); err != nil {
		fmt.Fprintln(os.Stderr, "start the browser:", err)
		return 1
	}
	return m.Run()
}

// fonts selects a font like those of common desktops, if the host has it.
const fonts = `<?xml version="1.0"?><!DOCTYPE fontconfig SYSTEM "fonts.dtd">
<fontconfig><match><test name="family"><string>sans-serif</string></test><edit name="family" mode="prepend" binding="strong"><string>Inter</string></edit></match>
<match><test name="family"><string>system-ui</string></test><edit name="family" mode="prepend" binding="strong"><string>Inter</string></edit></match></fontconfig>`

// prepareHome prepares the browser's home directory and returns the user to run it as. Root is
// trusted without signing in, so root runs the browser as another user.
func prepareHome(home string) (*syscall.Credential, error) {
	dir := filepath.Join(home, "fontconfig")
	if err := os.Mkdir(dir, 0o755); err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(dir, "fonts.conf"), []byte(fonts), 0o644); err != nil || os.Geteuid() != 0 {
		return nil, err
	}
	const nobody = 65534
	return &syscall.Credential{Uid: nobody, Gid: nobody}, filepath.Walk(home, func(path string, _ os.FileInfo, err error) error {
		if err != nil {
			return err
		}
		return os.Chown(path, nobody, nobody)
	})
}

// tab is an open browser tab.
type tab struct {
	t     *testing.T
	ctx   context.Context
	width int64

	mu     sync.Mutex
	errors []string // errors that the browser reported
}

const phone, desktop = 390, 1440

// open opens an isolated tab of the given width. The test fails if the browser reports a script
// error or a Content Security Policy violation in it.
func open(t *testing.T, width int64) *tab {
	t.Helper()
	if uiURL == "" {
		t.Skip("CLUSTER_UI is not set: run TestWebUI in e2e, which starts the agents")
	}
	p := &tab{t: t, width: width}
	ctx, end := chromedp.NewContext(browser, chromedp.WithNewBrowserContext(), chromedp.WithListener(p.recordError))
	p.ctx = ctx
	t.Cleanup(end)
	t.Cleanup(func() {
		if t.Failed() {
			p.screenshot("failed")
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, fault := range p.errors {
			t.Errorf("browser error: %s", fault)
		}
	})
	if err := chromedp.Do(ctx); err != nil { // the tab lives as long as this first call's context
		t.Fatal("open a tab: ", err)
	}
	height, options := int64(900), []chromedp.EmulateViewportOption{}
	if width == phone {
		height, options = 844, append(options, chromedp.EmulateMobile, chromedp.EmulateTouch, chromedp.EmulatePortrait)
	}
	p.do(chromedp.EmulateViewport(width, height, options...))
	p.setColorScheme("light")
	return p
}

func (p *tab) recordError(event any) {
	fault := ""
	switch event := event.(type) {
	case *runtime.EventExceptionThrown:
		fault = event.ExceptionDetails.Text
		if event.ExceptionDetails.Exception != nil {
			fault += ": " + event.ExceptionDetails.Exception.Description
		}
	case *log.EventEntryAdded:
		if event.Entry.Level == log.EntryLevelError && event.Entry.Source != log.EntrySourceNetwork { // some pages are meant to return errors
			fault = event.Entry.Text
		}
	case *page.EventJavascriptDialogOpening:
		fault = "a dialog says " + event.Message
	}
	if fault != "" {
		p.mu.Lock()
		p.errors = append(p.errors, fault)
		p.mu.Unlock()
	}
}

// try runs a browser action with a timeout.
func try[T any](p *tab, action chromedp.Action[T]) (T, error) {
	ctx, cancel := context.WithTimeout(p.ctx, waitTimeout)
	defer cancel()
	return chromedp.Run(ctx, action)
}

// get is like try, but fails the test on an error.
func get[T any](p *tab, action chromedp.Action[T]) T {
	p.t.Helper()
	value, err := try(p, action)
	if err != nil {
		p.t.Fatalf("%v\n%s", err, p.describe())
	}
	return value
}

func (p *tab) do(steps ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	get(p, chromedp.Steps(steps...))
}

// load navigates to an address.
func (p *tab) load(address string) {
	p.t.Helper()
	get(p, chromedp.Navigate(address))
}

// describe returns the page's address and text, for failure messages.
func (p *tab) describe() string {
	where, _ := try(p, chromedp.Location())
	text, _ := try(p, chromedp.Evaluate[string](`document.body.innerText`))
	return "the page " + where + " says:\n" + text
}

// setColorScheme selects light or dark mode.
func (p *tab) setColorScheme(scheme string) {
	p.t.Helper()
	features := []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}, {Name: "prefers-reduced-motion", Value: "reduce"}}
	p.do(call(emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: features}))
}

// visit opens a page of the web UI.
func (p *tab) visit(path string) {
	p.t.Helper()
	p.load(uiURL + path)
}

// until waits until a JavaScript expression is true, even across navigations.
func (p *tab) until(what, expression string) {
	p.t.Helper()
	pause := time.NewTicker(40 * time.Millisecond)
	defer pause.Stop()
	for start := time.Now(); ; <-pause.C {
		if is, err := try(p, chromedp.Evaluate[bool]("!!("+expression+")")); err == nil && is {
			return
		}
		if time.Since(start) > waitTimeout {
			p.t.Fatalf("timed out waiting for %s\n%s", what, p.describe())
		}
	}
}

// see waits until the page shows a text.
func (p *tab) see(text string) {
	p.t.Helper()
	p.until(fmt.Sprintf("%q", text), fmt.Sprintf("document.body.innerText.includes(%q)", text))
}

// fill replaces the contents of the field with that label.
func (p *tab) fill(label, text string) {
	p.t.Helper()
	field := fmt.Sprintf(`//*[@id=//label[normalize-space()=%[1]s]/@for or @aria-label=%[1]s]`, xpathString(label))
	p.do(chromedp.Focus(field, chromedp.NodeVisible), chromedp.Evaluate[chromedp.Void](`document.activeElement.select()`), call(input.InsertText, input.InsertTextParams{Text: text}))
}

// call turns a DevTools command into an action.
func call[P any](command cdp.Command[P, cdp.Empty], params P) chromedp.Action[chromedp.Void] {
	return func(ctx context.Context, t *chromedp.Target) (chromedp.Void, error) {
		_, err := cdp.Call(ctx, t, command, params)
		return chromedp.Void{}, err
	}
}

// query turns a DevTools command with a result into an action.
func query[P, R any](command cdp.Command[P, R], params P) chromedp.Action[R] {
	return func(ctx context.Context, t *chromedp.Target) (R, error) { return cdp.Call(ctx, t, command, params) }
}

// xpathString returns text as an XPath expression. XPath literals have no escapes.
func xpathString(text string) string {
	return `concat("", "` + strings.ReplaceAll(text, `"`, `", '"', "`) + `")`
}

// screenshot saves a screenshot of the whole page.
func (p *tab) screenshot(name string) {
	p.t.Helper()
	const top = 6000 // maximum height in pixels
	text, err := try(p, capture(top))
	if err == nil {
		err = os.WriteFile(filepath.Join(screenshotDir, fmt.Sprintf("%s-%d.png", name, p.width)), text, 0o644)
	}
	if err != nil {
		p.t.Errorf("save screenshot %s: %v", name, err)
	}
}

// capture takes a screenshot from the top of the page, up to the given height.
func capture(most float64) chromedp.Action[[]byte] {
	return func(ctx context.Context, t *chromedp.Target) ([]byte, error) {
		size, err := cdp.Call(ctx, t, page.GetLayoutMetrics, cdp.Empty{})
		if err != nil {
			return nil, err
		}
		all := size.CSSContentSize
		answer, err := cdp.Call(ctx, t, page.CaptureScreenshot, page.CaptureScreenshotParams{CaptureBeyondViewport: new(true), Clip: &page.Viewport{Width: all.Width, Height: min(all.Height, most), Scale: 1}})
		return answer.Data, err
	}
}
