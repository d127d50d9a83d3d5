package template

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/template/parse"
)

// The names of what a prepared template has besides its own. Nobody can call a function by such a name, for it is in no table.
const (
	mainName      = ""
	functionOut   = "_out"
	functionField = "_field"
	functionEnter = "_enter"
	functionLeave = "_leave"
	functionProbe = "_probe"
)

// parsedTemplate is a template that was read, and that counts its steps.
type parsedTemplate struct {
	trees       map[string]*parse.Tree
	calls       []callSite          // every function that it names, once
	blockDepth  int                 // how many stand in each other
	probes      []*parse.PipeNode   // what it reads of the cluster, where that can be known before it runs
	lineEnds    []int               // where each line ends
	stepBuffer  []byte              // what the texts of steps are cut from
	words       map[string]bool     // the fields and texts in its actions
	gapMessages []string            // the fields that are printed as they are, with their lines
	fields      map[string][]string // by the text of what is read, such as `secret "shop/db"`: the names that are taken of it

	computed bool // it reads a variable whose path is not a constant
}

func (p *parsedTemplate) line(at parse.Pos) int {
	before, _ := slices.BinarySearch(p.lineEnds, int(at))
	return 1 + before
}

// callSite is the first place where a function is called.
type callSite struct {
	name string
	line int
}

func parseTemplate(t Template) (*parsedTemplate, error) {
	text := strings.TrimPrefix(t.Text, "\ufeff") // an editor's mark, which no program wants at the head of its configuration
	left, right := t.Left, t.Right
	if left == "" {
		left = "{{"
	}
	if right == "" {
		right = "}}"
	}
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
	if trees[mainName] == nil { // it has no text outside of its definitions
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
	slices.SortFunc(p.calls, func(a, b callSite) int { return a.line - b.line })
	return p, nil
}

// checkText refuses what would harm the parser, which goes as deep as blocks do, and says how deep that is.
func checkText(text, left string) (blocks int, err error) {
	if strings.HasPrefix(text, "\xff\xfe") || strings.HasPrefix(text, "\xfe\xff") {
		return 0, permanentErrorf("the template is encoded as UTF-16: save it as UTF-8")
	}
	if len(text) > maxText {
		return 0, permanentErrorf("the template exceeds the limit of %d MB: use an artifact block for larger files", maxText>>20)
	}
	var open []int // for each open block, how deep the parser goes for it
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

// firstWord is what an action begins with, and what follows.
func firstWord(text string) (word, rest string) {
	text = strings.TrimLeft(strings.TrimPrefix(text, "-"), " \t\r\n")
	end := strings.IndexFunc(text, func(c rune) bool { return c < 'a' || c > 'z' })
	if end < 0 {
		return text, ""
	}
	return text[:end], text[end:]
}

// callAction is an action that calls a function without arguments.
func callAction(name string) *parse.ActionNode {
	return &parse.ActionNode{NodeType: parse.NodeAction, Pipe: &parse.PipeNode{NodeType: parse.NodePipe, Cmds: []*parse.CommandNode{callCommand(name)}}}
}

func callCommand(name string) *parse.CommandNode {
	return &parse.CommandNode{NodeType: parse.NodeCommand, Args: []parse.Node{parse.NewIdentifier(name)}}
}

// instrumenter goes through one tree, notes what it calls and reads, and adds what counts its steps.
type instrumenter struct {
	*parsedTemplate
}

// step is an empty text. Its capacity says in which line it is, for an output that has to stop there.
func (w *instrumenter) step(at parse.Pos) *parse.TextNode {
	return &parse.TextNode{NodeType: parse.NodeText, Text: w.stepBuffer[:0:w.line(at)]}
}

// formattingFunctions are functions that give a text another form. Where a field is not there, what they make of it is not what was meant either.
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

// instrumentPrint ends a pipeline that prints. Of a field that is printed, be it in another form, it notes when it is not there.
func (w *instrumenter) instrumentPrint(pipe *parse.PipeNode) {
	cmds := pipe.Cmds
	if first := cmds[0]; len(first.Args) > 1 && isFormatting(first) && isField(first.Args[len(first.Args)-1]) { // toJSON .x is .x | toJSON
		last := len(first.Args) - 1
		field, rest := *first, *first
		field.Args, rest.Args = first.Args[last:], first.Args[:last:last]
		cmds = slices.Concat([]*parse.CommandNode{&field, &rest}, cmds[1:])
	}
	if first := cmds[0]; len(first.Args) == 1 && isField(first.Args[0]) && !slices.ContainsFunc(cmds[1:], func(c *parse.CommandNode) bool { return !isFormatting(c) }) {
		c, at := callCommand(functionField), len(w.gapMessages)
		c.Args = append(c.Args, &parse.NumberNode{NodeType: parse.NodeNumber, IsInt: true, Int64: int64(at), Text: strconv.Itoa(at)})
		w.gapMessages = append(w.gapMessages, fmt.Sprintf("line %d: no value for %s", w.line(pipe.Pos), shortExpression(first.Args[0].String())))
		pipe.Cmds = slices.Concat(cmds[:1], []*parse.CommandNode{c}, cmds[1:])
		if len(cmds) == 1 {
			return
		}
	}
	pipe.Cmds = append(slices.Clip(pipe.Cmds), callCommand(functionOut))
}

// list goes through the parts of a text. What prints is a step for the output; an empty text before everything else makes it one too.
func (w *instrumenter) list(l *parse.ListNode) {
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
			w.pipe(n.Pipe, probeDepth)
			if prints = len(n.Pipe.Decl) == 0; prints {
				w.instrumentPrint(n.Pipe)
			}
		case *parse.IfNode:
			w.branch(&n.BranchNode)
		case *parse.WithNode:
			w.collectItems(n.Pipe, n.List)
			w.branch(&n.BranchNode)
		case *parse.RangeNode:
			w.branch(&n.BranchNode)
		case *parse.TemplateNode:
			if n.Pipe != nil {
				w.pipe(n.Pipe, probeDepth)
			}
		}
		if !prints {
			nodes = append(nodes, w.step(n.Position()))
		}
		nodes = append(nodes, n)
	}
	if len(nodes) == 0 { // the turns of a range that does nothing
		nodes = append(nodes, w.step(l.Pos))
	}
	l.Nodes = nodes
}

func (w *instrumenter) branch(b *parse.BranchNode) {
	w.pipe(b.Pipe, probeDepth)
	w.list(b.List)
	w.list(b.ElseList)
}

// probeDepth is how many parentheses are looked into for probes.
const probeDepth = 10

// pipe notes what a pipeline does. It becomes a probe if it can be one, else what is inside, so many parentheses deep.
func (w *instrumenter) pipe(p *parse.PipeNode, depth int) {
	w.computed = w.computed || computesPath(p)
	if depth > 0 {
		constant, reads := classifyNode(p)
		first := p.Cmds
		if !constant {
			first = first[:1]
			constant, reads = classifyNode(first[0])
		}
		if constant {
			if reads {
				w.probes = append(w.probes, &parse.PipeNode{NodeType: parse.NodePipe, Pos: p.Pos, Cmds: slices.Clone(first)})
			}
			if len(first) == len(p.Cmds) {
				depth = 0
			}
		}
	}
	for _, cmd := range p.Cmds {
		for _, arg := range cmd.Args {
			w.node(arg, depth-1)
		}
	}
}

func (w *instrumenter) node(n parse.Node, depth int) {
	switch n := n.(type) {
	case *parse.PipeNode:
		w.pipe(n, depth)
	case *parse.ChainNode:
		w.addWords(n.Field)
		w.node(n.Node, depth)
	case *parse.FieldNode:
		w.addWords(n.Ident)
	case *parse.VariableNode:
		w.addWords(n.Ident[1:])
	case *parse.StringNode:
		w.words[n.Text] = true
	case *parse.IdentifierNode:
		if !slices.ContainsFunc(w.calls, func(c callSite) bool { return c.name == n.Ident }) {
			w.calls = append(w.calls, callSite{n.Ident, w.line(n.Pos)})
		}
	}
}

func (w *instrumenter) addWords(names []string) {
	for _, name := range names {
		w.words[name] = true
	}
}

// classifyNode reports whether a node says by itself what it is, whatever stands around it, and whether it reads something of the cluster.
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

// collectItems notes what is taken of a secret or a variable in the block that it is for, so that people can be told what to put there.
func (w *instrumenter) collectItems(p *parse.PipeNode, in *parse.ListNode) {
	if len(p.Cmds) != 1 {
		return
	}
	t := itemCollector{read: p.Cmds[0].String(), parsedTemplate: w.parsedTemplate}
	if chain, ok := p.Cmds[0].Args[0].(*parse.ChainNode); ok && slices.Equal(chain.Field, []string{"Data", "data"}[:min(len(chain.Field), 2)]) {
		t.read = chain.Node.String() // with (secret "shop/db").Data.data
	}
	if len(p.Decl) > 0 {
		t.variable = p.Decl[0].Ident[0]
	}
	t.list(in)
}

// itemCollector goes through a block whose dot is what was read, and through what stands in it up to blocks with another dot.
type itemCollector struct {
	*parsedTemplate
	read     string
	variable string // another name of the dot, "" if it has none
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

// path is what a node takes of the dot, without the steps that only secrets have.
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

// isDot reports whether the node is what has the items.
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
