// Package soak checks that no component grows while workloads come and go. Run it with `make soak`.
package soak
