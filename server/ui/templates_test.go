package ui

import (
	"html/template"
	"reflect"
	"strings"
	"testing"
)

// pageData maps each template to its data type. A missing page fails the test below.
var pageData = map[string]any{
	"audit": &auditPage{}, "images": &imageListPage{}, "impact": &impactPage{}, "nodes": &nodeListPage{}, "token_created": &createdTokenPage{}, "token_new": &newTokenPage{},
	"access": &accessPage{}, "certificates": &certificateListPage{}, "cluster": &overviewPage{}, "charts": &chartsPage{}, "history": &historyPage{}, "drain": &drainPage{}, "error": &errorPage{},
	"usage": &usagePage{}, "source": &sourcePage{}, "volume_files": &volumeFilesPage{}, "file": &filePage{}, "files": &filesPage{}, "ingress": &ingressPage{}, "alloc": &allocPage{}, "job": &jobPage{}, "jobs": &jobListPage{}, "node": &nodePage{},
	"redirect": new(string), "policy": &policyPage{}, "restart": &restartPage{}, "run": &runPage{}, "search": &searchPage{}, "service": &servicePage{}, "services": &serviceListPage{},
	"signin": &signInPage{}, "terminal": &terminalPage{}, "variable": &variablePage{}, "variable_new": &newVariablePage{}, "variables": &variableListPage{},
	"volume": &volumePage{}, "volumes": &volumeListPage{}, "logs": &logsPage{},
	"form": &formPage{}, "result": &resultPage{}, "channels": &channelListPage{}, "destinations": &destinationListPage{}, "classes": &classListPage{},
	"projects": &projectListPage{}, "project": &projectPage{}, "project_run": &projectRunPage{}, "rollback": &rollbackPage{}, "editor": &editorPage{},
}

// TestEveryTemplateFieldIsEscaped fills every field of every page with hostile text, which also
// covers future fields.
func TestEveryTemplateFieldIsEscaped(t *testing.T) {
	for name, page := range templates() {
		if pageData[name] == nil {
			t.Errorf("page %s: add its data type to pageData", name)
			continue
		}
		for _, yes := range []bool{false, true} {
			value := reflect.New(reflect.TypeOf(pageData[name]).Elem()).Elem()
			fill(value, 0)
			setScalars(value, yes)
			var text strings.Builder
			if err := page.Execute(&text, layout{Title: hostileText, Section: hostileText, User: hostileText, Here: hostileText, Changes: hostileText, Page: value.Interface()}); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			got := string(stripControlChars([]byte(text.String())))
			if at := strings.Index(got, "<img"); at >= 0 || strings.Contains(got, "ZgotmplZ") {
				t.Errorf("%s: user text is not escaped:\n%s", name, got[max(0, at-200):])
			}
			if bidiOverride.MatchString(editable.ReplaceAllString(got, "")) {
				t.Errorf("%s: the page contains a bidirectional override:\n%s", name, got)
			}
		}
	}
}

// setScalars sets all booleans to yes and all numbers to 1. Pages build intentional markup from
// escaped text themselves.
func setScalars(v reflect.Value, yes bool) {
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(yes)
	case reflect.Int, reflect.Int64:
		v.SetInt(1)
	case reflect.Uint64:
		v.SetUint(1)
	case reflect.String:
		if v.Type() == reflect.TypeFor[template.HTML]() {
			v.SetString("")
		}
	case reflect.Pointer:
		if !v.IsNil() {
			setScalars(v.Elem(), yes)
		}
	case reflect.Slice:
		for i := range v.Len() {
			setScalars(v.Index(i), yes)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if visibleToTemplates(v.Type().Field(i)) {
				setScalars(v.Field(i), yes)
			}
		}
	}
}
