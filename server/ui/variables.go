// This file implements the variable pages.

package ui

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// variableListPage lists the paths of variables, without their items.
type variableListPage struct {
	Variables  []cluster.Variable
	All        int // before filtering
	Find       string
	Prev       string // URL of the previous page, or ""
	Next       string
	Namespaces bool // there are several namespaces
	MayWrite   bool // at least some of them
}

const variablesPerPage = 100

// variableURL returns the URL of a variable's page, in Nomad's format.
func variableURL(namespace, path string) string {
	return (&url.URL{Path: "/ui/variables/var/" + path + "@" + cmp.Or(namespace, cluster.DefaultNamespace)}).EscapedPath()
}

func showVariables(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	all, meta, err := v.Variables(ctx, api.Query{Stale: true, Namespace: cluster.AllNamespaces})
	if err != nil {
		return err
	}
	p := variableListPage{All: len(all), Find: v.filterText()}
	p.MayWrite, _ = v.MayVariable(ctx, api.WriteVariable, cluster.AllNamespaces, "")
	for _, one := range all {
		p.Namespaces = p.Namespaces || one.Namespace != all[0].Namespace
		if hasText(p.Find, one.Path+"@"+one.Namespace) {
			p.Variables = append(p.Variables, one)
		}
	}
	p.Variables, p.Prev, p.Next = paginate(p.Variables, variablesPerPage, parsePageNumber(v.URL.Query().Get("page")), v.URL)
	return v.render("variables", pageInfo{title: "Variables", section: "variables", topics: []string{api.TopicVariable}, index: meta.Index}, p)
}

// variablePage is the page of one variable. It contains only the value that the user asked to see.
// It does not refresh, so that an edit applies to the version that the user saw.
type variablePage struct {
	cluster.Variable // without items
	Address          string
	Job              string // the job that may read it without a policy, or ""
	Items            []variableItem
	Notice           string
	May              variablePermissions
}

type variablePermissions struct{ Read, Write, Delete bool }

type variableItem struct {
	Key   string
	Value string // "" unless Shown
	Shown bool
}

// variableNotices maps the done parameter to the notice shown after an action.
var variableNotices = map[string]string{"stored": "The variable was saved. Tasks that read it are notified.", "removed": "The item was removed."}

func showVariable(v *pageRequest) error { return v.renderVariable("") }

// renderVariable renders the variable in the path, with the value of the item shown, if any.
func (pr *pageRequest) renderVariable(shown string) error {
	ctx, cancel := pr.withTimeout()
	defer cancel()
	key := parseJobKey(pr.PathValue("variable"))
	q := api.Query{Namespace: key.Namespace}
	p := variablePage{Address: variableURL(key.Namespace, key.ID), Notice: variableNotices[pr.URL.Query().Get("done")]}
	var wg sync.WaitGroup
	wg.Go(func() { p.May.Read, _ = pr.MayVariable(ctx, api.ReadVariable, key.Namespace, key.ID) })
	wg.Go(func() { p.May.Write, _ = pr.MayVariable(ctx, api.WriteVariable, key.Namespace, key.ID) })
	wg.Go(func() { p.May.Delete, _ = pr.MayVariable(ctx, api.DestroyVariable, key.Namespace, key.ID) })
	wg.Wait()
	known, err := pr.readVariable(ctx, key, p.May.Read, q)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(known.Items)) {
		one := variableItem{Key: name}
		if shown != "" && name == shown {
			one.Value, one.Shown = known.Items[name], true
		}
		p.Items = append(p.Items, one)
	}
	p.Variable = *known
	p.Variable.Items = nil
	if job, ok := strings.CutPrefix(key.ID, "nomad/jobs/"); ok {
		job, _, _ = strings.Cut(job, "/")
		p.Job = cluster.VariableText(job)
	}
	return pr.render("variable", pageInfo{title: key.ID, section: "variables"}, p)
}

// readVariable returns the variable, without items if the user may only list it.
func (pr *pageRequest) readVariable(ctx context.Context, key cluster.JobKey, mayRead bool, q api.Query) (*cluster.Variable, error) {
	missing := cluster.Errorf(cluster.CodeNotFound, "Variable %q does not exist in namespace %q, or you do not have permission to see it.", key.ID, key.Namespace)
	if mayRead {
		one, _, err := pr.Variable(ctx, key.ID, q)
		if cluster.CodeOf(err) == cluster.CodeNotFound {
			err = missing
		}
		return one, err
	}
	q.Prefix = key.ID
	list, _, err := pr.Variables(ctx, q)
	if err != nil {
		return nil, err
	}
	for i := range list {
		if list[i].Path == key.ID {
			return &list[i], nil
		}
	}
	return nil, missing
}

// changeVariable handles the page's actions, with check-and-set.
func changeVariable(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	key := parseJobKey(v.PathValue("variable"))
	name, act := v.PostFormValue("key"), v.PostFormValue("do")
	if act == "show" {
		return v.renderVariable(name)
	}
	index, err := v.formNumber("index")
	if err != nil {
		return err
	}
	if act == "delete" {
		if err := v.DeleteVariable(ctx, key.Namespace, key.ID, &index); err != nil {
			return explainConflict(err)
		}
		return v.redirect("/ui/variables")
	}
	next := &cluster.Variable{Namespace: key.Namespace, Path: key.ID}
	if act == "replace" {
		if next.Items, err = parseItems(unixNewlines.Replace(v.PostFormValue("items"))); err != nil {
			return err
		}
	} else {
		known, _, err := v.Variable(ctx, key.ID, api.Query{Namespace: key.Namespace})
		if err != nil {
			return err
		}
		next.Items = maps.Clone(known.Items)
	}
	done := "stored"
	switch act {
	case "add", "put":
		if act == "add" {
			name = strings.TrimSpace(name)
			if _, known := next.Items[name]; known {
				return cluster.Errorf(cluster.CodeConflict, "Item %q already exists. Edit it in the list, or choose another key.", name)
			}
		}
		if next.Items == nil {
			next.Items = map[string]string{}
		}
		next.Items[name] = unixNewlines.Replace(v.PostFormValue("value"))
	case "remove":
		if delete(next.Items, name); len(next.Items) == 0 {
			return cluster.Errorf(cluster.CodeInvalid, "%s is the only item, and a variable must have at least one. Delete the variable, or edit the item.", name)
		}
		done = "removed"
	case "replace":
	default:
		return errUnknownAction
	}
	if _, err := v.PutVariable(ctx, next, &index); err != nil {
		return explainConflict(err)
	}
	return v.redirect(variableURL(key.Namespace, key.ID) + "?done=" + done)
}

// unixNewlines normalizes the line endings that browsers send.
var unixNewlines = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// explainConflict replaces a variable conflict with advice for the user.
func explainConflict(err error) error {
	var conflict *api.VariableConflict
	switch {
	case !errors.As(err, &conflict):
		return err
	case conflict.Variable.Lock != nil:
		return cluster.Errorf(cluster.CodeConflict, "This variable is locked, and only the lock holder may change it. Try again after the lock is released.")
	case conflict.Variable.ModifyIndex == 0:
		return cluster.Errorf(cluster.CodeConflict, "This variable was deleted after you opened the page.")
	}
	return cluster.Errorf(cluster.CodeConflict, "This variable was modified after you opened the page. Reload it and make your change again.")
}

// parseItems parses KEY=VALUE lines. Spaces around the equals sign are ignored.
func parseItems(text string) (map[string]string, error) {
	items := map[string]string{}
	for i, line := range strings.Split(text, "\n") {
		if strings.TrimSpace(line) == "" {
			continue
		}
		name, value, ok := strings.Cut(line, "=")
		if name = strings.TrimSpace(name); !ok || name == "" {
			return nil, cluster.Errorf(cluster.CodeInvalid, "Line %d is invalid: expected KEY=VALUE.", i+1)
		}
		if _, twice := items[name]; twice {
			return nil, cluster.Errorf(cluster.CodeInvalid, "Line %d has the duplicate key %q.", i+1, name)
		}
		items[name] = strings.TrimLeft(value, " \t")
	}
	if len(items) == 0 {
		return nil, cluster.Errorf(cluster.CodeInvalid, "Enter at least one item, one KEY=VALUE per line.")
	}
	return items, nil
}

// newVariablePage is the form that creates a variable.
type newVariablePage struct {
	Namespace, Path, Items string
	Namespaces             []string
	Error                  string
}

func showNewVariable(v *pageRequest) error {
	q := v.URL.Query()
	return v.renderNewVariable(http.StatusOK, newVariablePage{Namespace: cmp.Or(q.Get("namespace"), cluster.DefaultNamespace), Path: q.Get("path")})
}

func (pr *pageRequest) renderNewVariable(status int, p newVariablePage) error {
	ctx, cancel := pr.withTimeout()
	defer cancel()
	spaces, _, _ := pr.Namespaces(ctx, api.Query{Stale: true}) // without them the user types the name
	for _, one := range spaces[:min(len(spaces), variablesPerPage)] {
		p.Namespaces = append(p.Namespaces, one.Name)
	}
	pr.renderStatic(status, "variable_new", "Create a variable", p)
	return nil
}

// writeVariable creates a variable, and fails if it exists. After an error the form keeps its
// input.
func writeVariable(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	p := newVariablePage{Namespace: strings.TrimSpace(v.PostFormValue("namespace")), Path: strings.Trim(strings.TrimSpace(v.PostFormValue("path")), "/"), Items: unixNewlines.Replace(v.PostFormValue("items"))}
	items, err := parseItems(p.Items)
	if err == nil {
		_, err = v.PutVariable(ctx, &cluster.Variable{Namespace: p.Namespace, Path: p.Path, Items: items}, new(uint64))
	}
	if _, ok := errors.AsType[*api.VariableConflict](err); ok {
		err = cluster.Errorf(cluster.CodeConflict, "A variable already exists at this path. Edit it on its page, or choose another path.")
	}
	if err != nil {
		p.Error = err.Error()
		return v.renderNewVariable(statusOf(err), p)
	}
	return v.redirect(variableURL(p.Namespace, p.Path) + "?done=stored")
}

func (h *handler) variableRoutes() {
	h.pages.Handle("GET /ui/variables", h.pageHandler(showVariables))
	h.pages.Handle("GET /ui/variables/new", h.pageHandler(showNewVariable))
	h.pages.Handle("POST /ui/variables/new", h.pageHandler(writeVariable))
	h.pages.Handle("GET /ui/variables/var/{variable...}", h.pageHandler(showVariable))
	h.pages.Handle("POST /ui/variables/var/{variable...}", h.pageHandler(changeVariable))
}
