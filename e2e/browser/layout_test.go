package browser

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/chromedp/chromedp"
)

// findHiddenDialogs opens each dialog and menu of the page, and returns what is wrong with them. A dialog's
// button can be anywhere in a state that no test reaches, so it is also moved to each corner of the window.
const findHiddenDialogs = `(() => {
	const faults = [], scroll = [scrollX, scrollY], { clientWidth: width, clientHeight: height } = document.documentElement;
	const all = [...document.querySelectorAll("details")], wereOpen = all.map(one => one.open);
	const results = document.getElementById("found"), wasHidden = results.hidden;
	results.hidden = true; // as when a user presses another button
	for (const one of all) one.open = false;
	for (const popup of all) {
		const summary = popup.firstElementChild, box = summary.nextElementSibling, inMenu = popup.closest("nav");
		for (let outer = popup; outer; outer = outer.parentElement.closest("details")) outer.open = true;
		const check = where => {
			const { left, right, top, bottom } = box.getBoundingClientRect(), fault = text => faults.push(summary.textContent + " " + text + " " + where);
			if (left < 0 || top < 0 || right > width || bottom > height) return fault("is off the screen, at " + [left, top, right, bottom]);
			if (box.scrollWidth > box.clientWidth) fault("has text that is cut off");
			if ([[left + 9, top + 9], [right - 9, bottom - 9]].some(at => !box.contains(document.elementFromPoint(...at)))) fault("is covered");
		};
		if (box && (popup.matches(".dialog") || getComputedStyle(box).position !== "static")) {
			summary.scrollIntoView({ block: "end" });
			check("at its button");
			for (const corner of inMenu ? [] : ["0 auto auto 0", "0 0 auto auto", "auto auto 0 0", "auto 0 0 auto"]) {
				Object.assign(popup.style, { position: "fixed", inset: corner, zIndex: 99 });
				check("with its button at inset " + corner);
			}
			popup.removeAttribute("style");
		}
		for (const one of all) one.open = false;
	}
	all.forEach((one, i) => one.open = wereOpen[i]);
	results.hidden = wasHidden;
	scrollTo(...scroll);
	return faults;
})()`

// checkLayout checks that the page fits the window's width, and that all its dialogs and menus are wholly
// on the screen.
func (p *tab) checkLayout(name string) {
	p.t.Helper()
	if wide := get(p, chromedp.Evaluate[int](`document.documentElement.scrollWidth - document.documentElement.clientWidth`)); wide > 0 {
		p.t.Errorf("%s is %d pixels wider than the window of %d", name, wide, p.width)
	}
	for _, fault := range get(p, chromedp.Evaluate[[]string](findHiddenDialogs)) {
		p.t.Errorf("%s, at a width of %d: %s", name, p.width, fault)
	}
}

// objectInPath matches the parts of a URL that name an object: its query, an ID, or NAME@NAMESPACE.
var objectInPath = regexp.MustCompile(`\?.*|/[0-9a-f-]{36}|/[^/]*@[^/?]*`)

// notAPage matches the links that download something, start a process or leave the UI.
var notAPage = regexp.MustCompile(`/(-/|download|log\b|terminal|sign-in|authority)|\.(pem|crt)\b`)

// checkReachablePages follows links from the home page, and checks the layout of one page of each kind in
// each tab. A new page is covered as soon as another links to it.
func checkReachablePages(tabs ...*tab) {
	t := tabs[0].t
	t.Helper()
	queue, kinds, dialogs := []string{"/ui/"}, map[string]bool{"/ui/": true}, 0
	for ; len(queue) > 0; queue = queue[1:] {
		for _, p := range tabs {
			p.visit(queue[0])
			p.checkLayout(queue[0])
		}
		dialogs += get(tabs[0], chromedp.Evaluate[int](`document.querySelectorAll("details.dialog").length`))
		for _, link := range get(tabs[0], chromedp.Evaluate[[]string](`[...document.querySelectorAll("a[href^='/ui/']:not([download])")].map(a => a.getAttribute("href"))`)) {
			link, _, _ = strings.Cut(link, "#")
			if kind := objectInPath.ReplaceAllString(link, "/*"); !kinds[kind] && !notAPage.MatchString(link) {
				kinds[kind], queue = true, append(queue, link)
			}
		}
	}
	if t.Logf("checked %d dialogs on %d pages", dialogs, len(kinds)); dialogs == 0 {
		t.Error("no page has a dialog")
	}
}

// checkMenu uses the menu with the keyboard and then with the mouse, and ends on the page of that entry.
func (p *tab) checkMenu(entry string) {
	p.t.Helper()
	const shown = `[...document.querySelectorAll("header nav :is(a, summary)")].filter(one => one.checkVisibility()).map(one => one.textContent).join()`
	const closed = shown + ` === "Applications,Volumes,Nodes,Settings,More"`
	p.until("five entries", closed)
	p.until("one row of entries", `new Set([...document.querySelectorAll("header nav > *")].map(one => one.offsetTop)).size === 1`)
	p.do(chromedp.Focus("#more summary"), chromedp.KeyEvent("\r"), chromedp.KeyEvent("\t"))
	p.until("the focus in the menu", `document.activeElement.textContent === "Projects"`)
	p.screenshot("menu")
	p.do(chromedp.KeyEvent("\u001b"))
	p.until("Escape to close the menu", closed+` && document.activeElement.textContent === "More"`)
	p.pressIn("more", "More")
	p.do(chromedp.Focus("#search"))
	p.until("the menu to close when the focus leaves it", closed)
	p.pressIn("more", "More")
	p.pressIn("more", entry)
	p.until("the page of "+entry, fmt.Sprintf(`document.querySelector("#more [aria-current]")?.textContent === %q`, entry))
}
