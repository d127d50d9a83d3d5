// Package browser tests the web UI in Chromium, at phone and desktop widths, in light and dark
// mode, and saves screenshots. It is a separate module, so that the product does not depend on the
// browser driver. TestWebUI and the tests named …InBrowser in e2e start its agents.
package browser
