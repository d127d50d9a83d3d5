package jobspec_test

import (
	"os"
	"strings"
	"testing"

	"github.com/cluster/cluster/jobspec"
)

// TestSyntaxErrorMessages checks the errors for common mistakes. Each case is "=== NAME", a file,
// "---" and the expected error.
func TestSyntaxErrorMessages(t *testing.T) {
	const path = "testdata/mistakes.txt"
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var have strings.Builder
	head, rest, _ := strings.Cut(string(text), "=== ")
	have.WriteString(head)
	for part := range strings.SplitSeq(rest, "\n=== ") {
		name, file, _ := strings.Cut(part, "\n")
		file, _, _ = strings.Cut(file, "---\n")
		_, err := jobspec.Parse(jobspec.Config{File: jobspec.File{Name: "f", Text: []byte(file)}})
		if err == nil {
			t.Errorf("%s: no error, want a syntax error", name)
			continue
		}
		have.WriteString("=== " + name + "\n" + file + "---\n" + err.Error() + "\n\n")
	}
	compareGolden(t, path, []byte(strings.TrimRight(have.String(), "\n")+"\n"))
}

func TestKind(t *testing.T) {
	for text, want := range map[string]string{
		"": "", "x = 1\n": "", "group \"web\" {\n}\n": "", "{": "", "plain words": "",
		"# mine\nvariable \"x\" {\n}\n\njob \"web\" {\n}\n":              jobspec.KindJob,
		`{"job": {"web": {}}}`:                                           jobspec.KindJob,
		"data_dir = \"/x\"\nserver {\n  enabled = true\n}\n":             jobspec.KindAgent,
		`{"client": {"enabled": true}}`:                                  jobspec.KindAgent,
		"name: shop\n\nservices:\n  web:\n    image: nginx\n":            jobspec.KindCompose,
		`{"services": {"web": {"image": "nginx"}}}`:                      jobspec.KindCompose,
		"---\n# mine\napiVersion: v1\nkind: Pod\n":                       jobspec.KindKubernetes,
		"# syntax=docker/dockerfile:1\nARG A=1\nFROM alpine:${A} AS x\n": jobspec.KindDockerfile,
		"resource \"nomad_job\" \"x\" {\n}\n":                            jobspec.KindTerraform,
		"- hosts: all\n":                                                 jobspec.KindYAML,
		"\"job\":\n  web: 1\n":                                           jobspec.KindYAML,
		"[Unit]\nDescription=x\n":                                        jobspec.KindUnit,
		"#!/bin/sh\njob() {\n}\n":                                        jobspec.KindScript,
		"\n<!DOCTYPE html>\n<html lang=en>":                              jobspec.KindPage,
	} {
		if have := jobspec.Kind([]byte(text)); have != want {
			t.Errorf("%q is %q, want %q", text, have, want)
		}
	}
}
