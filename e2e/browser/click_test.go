package browser

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
)

// press clicks the link or button with that text.
func (p *tab) press(text string) {
	p.t.Helper()
	p.pressIn("main", text)
}

// pressIn is like press, within the element with the given ID.
func (p *tab) pressIn(id, text string) {
	p.t.Helper()
	p.click(fmt.Sprintf(`//*[@id=%q]//*[self::a or self::button or self::summary][normalize-space()=%s]`, id, xpathString(text)))
}

// expectClick cancels every click until one reaches the first element that an XPath selects. The
// variable expectedClick is set until then.
const expectClick = `{
	if (!("expectedClick" in window)) addEventListener("click", event => {
		if (!expectedClick) return;
		if (document.evaluate(expectedClick, document, null, XPathResult.FIRST_ORDERED_NODE_TYPE).singleNodeValue?.contains(event.target)) {
			expectedClick = "";
		} else {
			event.preventDefault();
			event.stopImmediatePropagation();
		}
	}, true);
	window.expectedClick = %q;
}`

// click clicks the first element that an XPath selects with the mouse, so it fails if another
// element covers it. A live update can move or replace the element after its position was read, so
// a click that misses is cancelled and repeated.
func (p *tab) click(xpath string) {
	p.t.Helper()
	for start := time.Now(); ; {
		_, err := try(p, chromedp.Steps(chromedp.WaitVisible(xpath), chromedp.Evaluate[chromedp.Void](fmt.Sprintf(expectClick, xpath)), chromedp.Click(xpath)))
		if err == nil {
			// The evaluation fails if the click has started a navigation.
			if missed, _ := try(p, chromedp.Evaluate[bool](`!!window.expectedClick`)); !missed {
				return
			}
			err = errors.New("the click reached another element")
		}
		if time.Since(start) > waitTimeout {
			p.t.Fatalf("click %s: %v\n%s", xpath, err, p.describe())
		}
		p.t.Logf("repeating the click on %s: %v", xpath, err)
	}
}

// TestClickFollowsMovingButton checks the click helper: the page puts another button in the place of
// the wanted one while the mouse button is down.
func TestClickFollowsMovingButton(t *testing.T) {
	slow(t)
	p := open(t, desktop)
	p.visit("/ui/sign-in")
	p.do(chromedp.Evaluate[chromedp.Void](`{
		const main = document.getElementById("main");
		main.innerHTML = "<button>Keep</button><button>Purge</button>";
		window.clicked = [];
		main.addEventListener("click", event => clicked.push(event.target.textContent));
		main.addEventListener("mousedown", () => main.prepend(main.lastChild), {once: true});
	}`))
	p.press("Keep")
	if got := get(p, chromedp.Evaluate[string](`clicked.join()`)); got != "Keep" {
		t.Errorf("the page received clicks on %q, want one on Keep", got)
	}
}
