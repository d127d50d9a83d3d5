// Package ui implements the web UI, which every agent serves under /ui/.
//
// It is only a client of the agent's own API. Each page calls the API with the user's credentials
// (see localClient), so authorization happens in one place and any agent can serve every page.
// Pages work without JavaScript; the script only replaces the parts that have changed. User text
// enters a page only through html/template.
//
// Each page has a Go file with its requests and template data, and a template in files/. URLs match
// those that Nomad tools print: /ui/jobs/NAME@NAMESPACE, /ui/allocations/ID, /ui/clients/ID.
package ui
