// This file parses a template and instruments it to count steps and find its lookups.

package template

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/template/parse"

	"github.com/cluster/cluster/internal/lists"
)

// The names that instrumentation adds to a template. Templates cannot call them, because
// lookupFunction does not know them.
const (
	mainName      = ""
	functionOut   = "_out"
	functionField = "_field"
	functionEnter = "_enter"
	functionLeave = "_leave"
	functionProbe = "_probe"
)

// parsedTemplate is a parsed template, instrumented to count its steps.
type parsedTemplate struct {
	trees       map[string]*parse.Tree
	calls       []callSite          // every function that it names, once each
	blockDepth  int                 // maximum depth of nested blocks
	probes      []*parse.PipeNode   // lookups that can be evaluated without running the template
	lineEnds    []int               // offset of each newline
	stepBuffer  []byte              // backing array of the step markers
	words       map[string]bool     // the field names and string constants in its actions
	gapMessages []string            // for each directly printed field, the message if it is missing
	fields      map[string][]string // the items used, by the text of the lookup, such as `secret "shop/db"`

	computed bool // it reads a variable whose path is not a constant
}

func (p *parsedTemplate) line(at parse.Pos) int {
	before, _ := slices.BinarySearch(p.lineEnds, int(at))
	return 1 + before
}

// callSite is the first call of a function.
type callSite struct {
	name string
	line int
}

func parseTemplate(t Template) (*parsedTemplate, error) {
	text := strings.TrimPrefix(t.Text, "\ufeff") // a byte-order mark would break most configuration files
	left, right := t.Left, t.Right
	left = cmp.Or(left, "{{")
	right = cmp.Or(right, "}}")
	blocks, err := checkText(text, left)
	if err != nil {
		return nil, err
	}
	tree := parse.New(mainName)
	tree.Mode = parse.SkipFuncCheck
	trees := map[string]*parse.Tree{}
	if _, err := tree.Parse(text, left, right, trees); err != nil {
		return nil, explainError(err)
	}
	if trees[mainName] == nil { // it consists only of definitions
		tree.Root = &parse.ListNode{NodeType: parse.NodeList}
		trees[mainName] = tree
	}
	p := &parsedTemplate{trees: trees, blockDepth: blocks, words: map[string]bool{}, fields: map[string][]string{}}
	for i := range len(text) {
		if text[i] == '\n' {
			p.lineEnds = append(p.lineEnds, i)
		}
	}
	p.stepBuffer = make([]byte, len(p.lineEnds)+1)
	for name, tree := range trees {
		w := instrumenter{p}
		w.list(tree.Root)
		if name != mainName {
			enter, leave := callAction(functionEnter), callAction(functionLeave)
			tree.Root.Nodes = slices.Concat([]parse.Node{enter}, tree.Root.Nodes, []parse.Node{leave})
		}
	}
	lists.Sort(p.calls, func(a, b callSite) int { return a.line - b.line })
	return p, nil
}

// checkText rejects a text that would overload the parser, which recurses for each nested block. It
// returns the maximum depth.
func checkText(text, left string) (blocks int, err error) {
	if strings.HasPrefix(text, "\xff\xfe") || strings.HasPrefix(text, "\xfe\xff") {
		return 0, permanentErrorf("the template is encoded as UTF-16: save it as UTF-8")
	}
	if len(text) > maxText {
		return 0, permanentErrorf("the template exceeds the limit of %d MB: use an artifact block for larger files", maxText>>20)
	}
	var open []int // the parser's recursion depth for each open block
	actions, depth, line := 0, 0, 1
	for {
		before, rest, found := strings.Cut(text, left)
		if !found {
			return blocks, nil
		}
		line += strings.Count(before, "\n")
		text = rest
		if actions++; actions > maxActions {
			return 0, permanentErrorf("line %d: the template has more than %d actions", line, maxActions)
		}
		word, rest := firstWord(rest)
		switch word {
		case "if", "with", "range", "define", "block":
			open = append(open, 1)
			depth++
		case "else":
			if word, _ = firstWord(rest); len(open) > 0 && (word == "if" || word == "with") {
				open[len(open)-1]++
				depth++
			}
		case "end":
			if len(open) > 0 {
				depth -= open[len(open)-1]
				open = open[:len(open)-1]
			}
		}
		blocks = max(blocks, depth)
		if depth > maxBlocks {
			return 0, permanentErrorf("line %d: blocks are nested more than %d levels deep", line, maxBlocks)
		}
	}
}

// firstWord splits off the keyword at the start of an action.
func firstWord(text string) (word, rest string) {
	text = strings.TrimLeft(strings.TrimPrefix(text, "-"), " \t\r\n")
	end := strings.IndexFunc(text, func(c rune) bool { return c < 'a' || c > 'z' })
	if end < 0 {
		return text, ""
	}
	return text[:end], text[end:]
}

// callAction returns an action that calls a function without arguments.
func callAction(name string) *parse.ActionNode {
	return &parse.ActionNode{NodeType: parse.NodeAction, Pipe: &parse.PipeNode{NodeType: parse.NodePipe, Cmds: []*parse.CommandNode{callCommand(name)}}}
}

func callCommand(name string) *parse.CommandNode {
	return &parse.CommandNode{NodeType: parse.NodeCommand, Args: []parse.Node{parse.NewIdentifier(name)}}
}

// instrumenter walks one parse tree, records its calls and lookups, and inserts step markers.
type instrumenter struct {
	*parsedTemplate
}

// step returns a step marker: an empty text node whose capacity encodes its line number, for
// limitedOutput's errors.
func (i *instrumenter) step(at parse.Pos) *parse.TextNode {
	return &parse.TextNode{NodeType: parse.NodeText, Text: i.stepBuffer[:0:i.line(at)]}
}

// formattingFunctions only reformat a value. If their argument is a missing field, their result is
// wrong too.
var formattingFunctions = []string{"b64dec", "b64enc", "base64Decode", "base64Encode", "base64URLDecode", "base64URLEncode", "hmacSHA256Hex", "html", "indent", "js", "lower", "md5sum",
	"nindent", "print", "printf", "println", "quote", "regexReplaceAll", "replaceAll", "sha256Hex", "sha256sum", "squote", "toJSON", "toJSONPretty", "toJson", "toLower",
	"toString", "toTitle", "toTOML", "toUpper", "toYAML", "trim", "trimPrefix", "trimSpace", "trimSuffix", "upper", "urlquery"}

func isFormatting(c *parse.CommandNode) bool {
	f, ok := c.Args[0].(*parse.IdentifierNode)
	return ok && slices.Contains(formattingFunctions, strings.TrimPrefix(f.Ident, "sprig_"))
}

func isField(n parse.Node) bool {
	switch n := n.(type) {
	case *parse.FieldNode, *parse.ChainNode:
		return true
	case *parse.VariableNode:
		return len(n.Ident) > 1
	}
	return false
}

// instrumentPrint appends the output check to a pipeline that prints. For a printed field, even a
// reformatted one, it also inserts a check for a missing value.
func (i *instrumenter) instrumentPrint(pipe *parse.PipeNode) {
	cmds := pipe.Cmds
	if first := cmds[0]; len(first.Args) > 1 && isFormatting(first) && isField(first.Args[len(first.Args)-1]) { // rewrite toJSON .x as .x | toJSON
		last := len(first.Args) - 1
		field, rest := *first, *first
		field.Args, rest.Args = first.Args[last:], first.Args[:last:last]
		cmds = slices.Concat([]*parse.CommandNode{&field, &rest}, cmds[1:])
	}
	if first := cmds[0]; len(first.Args) == 1 && isField(first.Args[0]) && !slices.ContainsFunc(cmds[1:], func(c *parse.CommandNode) bool { return !isFormatting(c) }) {
		c, at := callCommand(functionField), len(i.gapMessages)
		c.Args = append(c.Args, &parse.NumberNode{NodeType: parse.NodeNumber, IsInt: true, Int64: int64(at), Text: strconv.Itoa(at)})
		i.gapMessages = append(i.gapMessages, fmt.Sprintf("line %d: no value for %s", i.line(pipe.Pos), shortExpression(first.Args[0].String())))
		pipe.Cmds = slices.Concat(cmds[:1], []*parse.CommandNode{c}, cmds[1:])
		if len(cmds) == 1 {
			return
		}
	}
	pipe.Cmds = append(slices.Clip(pipe.Cmds), callCommand(functionOut))
}

// list instruments a list of nodes. A node that prints already costs a step; every other node gets
// a step marker before it.
func (i *instrumenter) list(l *parse.ListNode) {
	if l == nil {
		return
	}
	nodes := make([]parse.Node, 0, len(l.Nodes)+1)
	for _, n := range l.Nodes {
		prints := false
		switch n := n.(type) {
		case *parse.TextNode:
			prints = true
		case *parse.ActionNode:
			i.pipe(n.Pipe, probeDepth)
			if prints = len(n.Pipe.Decl) == 0; prints {
				i.instrumentPrint(n.Pipe)
			}
		case *parse.IfNode:
			i.branch(&n.BranchNode)
		case *parse.WithNode:
			i.collectItems(n.Pipe, n.List)
			i.branch(&n.BranchNode)
		case *parse.RangeNode:
			i.branch(&n.BranchNode)
		case *parse.TemplateNode:
			if n.Pipe != nil {
				i.pipe(n.Pipe, probeDepth)
			}
		}
		if !prints {
			nodes = append(nodes, i.step(n.Position()))
		}
		nodes = append(nodes, n)
	}
	if len(nodes) == 0 { // count the iterations of an empty range
		nodes = append(nodes, i.step(l.Pos))
	}
	l.Nodes = nodes
}

func (i *instrumenter) branch(b *parse.BranchNode) {
	i.pipe(b.Pipe, probeDepth)
	i.list(b.List)
	i.list(b.ElseList)
}

// probeDepth limits how many levels of parentheses are searched for probes.
const probeDepth = 10

// pipe records a pipeline's calls and lookups. A constant pipeline becomes a probe; otherwise its
// parts are searched, up to depth levels of parentheses.
func (i *instrumenter) pipe(p *parse.PipeNode, depth int) {
	i.computed = i.computed || computesPath(p)
	if depth > 0 {
		constant, reads := classifyNode(p)
		first := p.Cmds
		if !constant {
			first = first[:1]
			constant, reads = classifyNode(first[0])
		}
		if constant {
			if reads {
				i.probes = append(i.probes, &parse.PipeNode{NodeType: parse.NodePipe, Pos: p.Pos, Cmds: slices.Clone(first)})
			}
			if len(first) == len(p.Cmds) {
				depth = 0
			}
		}
	}
	for _, cmd := range p.Cmds {
		for _, arg := range cmd.Args {
			i.node(arg, depth-1)
		}
	}
}

func (i *instrumenter) node(n parse.Node, depth int) {
	switch n := n.(type) {
	case *parse.PipeNode:
		i.pipe(n, depth)
	case *parse.ChainNode:
		i.addWords(n.Field)
		i.node(n.Node, depth)
	case *parse.FieldNode:
		i.addWords(n.Ident)
	case *parse.VariableNode:
		i.addWords(n.Ident[1:])
	case *parse.StringNode:
		i.words[n.Text] = true
	case *parse.IdentifierNode:
		if !slices.ContainsFunc(i.calls, func(c callSite) bool { return c.name == n.Ident }) {
			i.calls = append(i.calls, callSite{n.Ident, i.line(n.Pos)})
		}
	}
}

func (i *instrumenter) addWords(names []string) {
	for _, name := range names {
		i.words[name] = true
	}
}

// classifyNode reports whether a node's value is independent of its context, and whether it reads
// cluster data.
func classifyNode(n parse.Node) (constant, reads bool) {
	constant = true
	each := func(n parse.Node) {
		c, r := classifyNode(n)
		constant, reads = constant && c, reads || r
	}
	switch n := n.(type) {
	case *parse.PipeNode:
		for _, c := range n.Cmds {
			each(c)
		}
	case *parse.CommandNode:
		for _, arg := range n.Args {
			each(arg)
		}
	case *parse.ChainNode:
		each(n.Node)
	case *parse.IdentifierNode:
		return n.Ident != "scratch", isReadFunction(n.Ident)
	case *parse.StringNode, *parse.NumberNode, *parse.BoolNode, *parse.NilNode:
	default:
		return false, false
	}
	return constant, reads
}

// collectItems records which items of a secret or variable a with block uses, for the advice on
// creating it.
func (i *instrumenter) collectItems(p *parse.PipeNode, in *parse.ListNode) {
	if len(p.Cmds) != 1 {
		return
	}
	t := itemCollector{read: p.Cmds[0].String(), parsedTemplate: i.parsedTemplate}
	if chain, ok := p.Cmds[0].Args[0].(*parse.ChainNode); ok && slices.Equal(chain.Field, []string{"Data", "data"}[:min(len(chain.Field), 2)]) {
		t.read = chain.Node.String() // as in with (secret "shop/db").Data.data
	}
	if len(p.Decl) > 0 {
		t.variable = p.Decl[0].Ident[0]
	}
	t.list(in)
}

// itemCollector walks a block whose dot is a lookup's result. It skips nested blocks that change
// the dot.
type itemCollector struct {
	*parsedTemplate
	read     string
	variable string // a template variable bound to the dot, or ""
}

func (c itemCollector) list(l *parse.ListNode) {
	if l == nil {
		return
	}
	for _, n := range l.Nodes {
		switch n := n.(type) {
		case *parse.ActionNode:
			c.pipe(n.Pipe)
		case *parse.IfNode:
			c.pipe(n.Pipe)
			c.list(n.List)
			c.list(n.ElseList)
		}
	}
}

func (c itemCollector) pipe(p *parse.PipeNode) {
	for _, cmd := range p.Cmds {
		names, indexes := c.path(cmd.Args[0]), false
		if f, ok := cmd.Args[0].(*parse.IdentifierNode); ok && f.Ident == "index" && len(cmd.Args) == 3 {
			if key, ok := cmd.Args[2].(*parse.StringNode); ok && c.isDot(cmd.Args[1]) {
				names, indexes = []string{key.Text}, true
			}
		}
		c.add(names)
		for _, arg := range cmd.Args[1:] {
			if inner, ok := arg.(*parse.PipeNode); ok {
				c.pipe(inner)
			} else if !indexes {
				c.add(c.path(arg))
			}
		}
	}
}

// path returns the fields that a node selects from the dot, without a secret's Data and data
// levels.
func (c itemCollector) path(n parse.Node) []string {
	var names []string
	switch n := n.(type) {
	case *parse.FieldNode:
		names = n.Ident
	case *parse.VariableNode:
		if n.Ident[0] == c.variable {
			names = n.Ident[1:]
		}
	}
	for len(names) > 0 && (names[0] == "Data" || names[0] == "data") {
		names = names[1:]
	}
	return names
}

// isDot reports whether the node refers to the value that holds the items.
func (c itemCollector) isDot(n parse.Node) bool {
	switch n := n.(type) {
	case *parse.DotNode:
		return true
	case *parse.VariableNode:
		return n.Ident[0] == c.variable && len(c.path(n)) == 0
	case *parse.FieldNode:
		return len(c.path(n)) == 0
	}
	return false
}

func (c itemCollector) add(names []string) {
	if len(names) > 0 && !slices.Contains(c.fields[c.read], names[0]) {
		c.fields[c.read] = append(c.fields[c.read], names[0])
	}
}
