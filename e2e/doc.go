// Package e2e holds the end-to-end tests, which run the real binary. Scripts in testdata start
// agents on one host, run jobs, kill processes and check the result; TestScripts documents their
// commands. Scripts in testdata/machines use several hosts made of network namespaces; TestMachines
// documents theirs.
package e2e
