// Package room knows what is free on nodes and under quotas, and settles what services take from each other there.
package room
