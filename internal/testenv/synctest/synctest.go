// Package synctest is testing/synctest for the race detector: there, two threads that run timers of one bubble at once crash
// the process (https://go.dev/issue/78156). So a bubble has one thread here.
package synctest

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
)

var running sync.Mutex // one bubble at a time, or the first to end would give the others more threads

// Test is synctest.Test.
func Test(t *testing.T, test func(*testing.T)) {
	t.Helper()
	running.Lock()
	defer running.Unlock()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, test)
}

// Wait is synctest.Wait.
func Wait() { synctest.Wait() }
