package browser

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/chromedp/cdproto/accessibility"
)

// axNode is a node of the accessibility tree, as a screen reader presents it.
type axNode struct {
	depth      int
	role, name string
	value      string
	properties map[string]string
}

func (n axNode) String() string {
	text := strings.Repeat("  ", n.depth) + n.role
	if n.name != "" {
		text += fmt.Sprintf(" %q", n.name)
	}
	if n.value != "" {
		text += fmt.Sprintf(" = %q", n.value)
	}
	for _, name := range []string{"level", "live", "expanded"} {
		if value := n.properties[name]; value != "" {
			text += " " + name + "=" + value
		}
	}
	return text
}

// accessibilityTree returns the page's accessibility tree in reading order.
func (p *tab) accessibilityTree() (all []axNode) {
	p.t.Helper()
	plain := func(v *accessibility.Value) string {
		if v == nil {
			return ""
		}
		var text string
		if json.Unmarshal(v.Value, &text) != nil {
			text = string(v.Value)
		}
		return text
	}
	nodes := map[accessibility.NodeID]*accessibility.Node{}
	tree := get(p, query(accessibility.GetFullAXTree, accessibility.GetFullAXTreeParams{})).Nodes
	for _, n := range tree {
		nodes[n.NodeID] = n
	}
	var walk func(id accessibility.NodeID, depth int)
	walk = func(id accessibility.NodeID, depth int) {
		n := nodes[id]
		if n == nil {
			return
		}
		one := axNode{depth: depth, role: plain(n.Role), name: strings.TrimSpace(plain(n.Name)), value: plain(n.Value), properties: map[string]string{}}
		for _, property := range n.Properties {
			one.properties[string(property.Name)] = plain(property.Value)
		}
		if !n.Ignored && !slices.Contains([]string{"generic", "InlineTextBox", "none", "LineBreak"}, one.role) {
			all = append(all, one)
			depth++
		}
		for _, child := range n.ChildIDs {
			walk(child, depth)
		}
	}
	if len(tree) > 0 {
		walk(tree[0].NodeID, 0)
	}
	return all
}

// controlRoles are the roles of interactive elements.
var controlRoles = []string{"button", "link", "textbox", "searchbox", "combobox", "checkbox", "radio", "spinbutton", "DisclosureTriangle", "DisclosureTriangleGrouped"}

// checkScreenReader reports what a screen reader user would miss: names of controls, landmarks and
// headings, and text for images. It saves the tree next to the screenshots.
func (p *tab) checkScreenReader(page string) {
	p.t.Helper()
	var text strings.Builder
	count, uses := map[string]int{}, map[string]int{}
	level := 0
	for _, one := range p.accessibilityTree() {
		fmt.Fprintln(&text, one)
		count[one.role]++
		switch {
		case slices.Contains(controlRoles, one.role):
			if one.name == "" {
				p.t.Errorf("%s: control without an accessible name: %s", page, one)
			}
			if one.role != "link" { // several links may lead to the same page
				uses[one.name]++
			}
		case one.role == "heading":
			now := int(one.properties["level"][0] - '0')
			if one.name == "" || now > level+1 {
				p.t.Errorf("%s: an empty heading or a skipped level follows level %d: %s", page, level, one)
			}
			level = now
		case slices.Contains([]string{"image", "img", "graphics-document", "navigation", "region", "search"}, one.role) && one.name == "":
			p.t.Errorf("%s: image without an accessible name: %s", page, one)
		}
	}
	for name, times := range uses {
		if times > 1 {
			p.t.Errorf("%s: %d controls are called %q, want unique names", page, times, name)
		}
	}
	for role, wanted := range map[string]int{"main": 1, "banner": 1} {
		if count[role] != wanted {
			p.t.Errorf("%s: %d elements have the role %s, want %d", page, count[role], role, wanted)
		}
	}
	if err := os.WriteFile(filepath.Join(screenshotDir, page+".txt"), []byte(text.String()), 0o644); err != nil {
		p.t.Error(err)
	}
}
