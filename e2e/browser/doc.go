// Package browser looks at the web interface with a real browser, as people do, on a phone and at a desk, in light and in dark. It is a module of its own, so
// that the product does not depend on what drives the browser. The test TestWebUI of e2e starts agents for it; what it saw is saved as
// pictures that people can look at.
package browser
