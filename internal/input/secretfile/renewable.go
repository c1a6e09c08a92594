package secretfile

import "sync"

// Renewable is a certificate, or something else that is read from files, which may be replaced while the program runs.
type Renewable[T any] struct {
	read func() (T, error)

	mu    sync.Mutex
	valid T
}

// NewRenewable reads the files for the first time, and fails if they are invalid.
func NewRenewable[T any](read func() (T, error)) (*Renewable[T], error) {
	valid, err := read()
	if err != nil {
		return nil, err
	}
	return &Renewable[T]{read: read, valid: valid}, nil
}

// Get reads the files again. While they are invalid, as between the renewal of a key and that of its certificate, it returns their last
// valid content together with the problem.
func (r *Renewable[T]) Get() (valid T, problem error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	read, problem := r.read()
	if problem == nil {
		r.valid = read
	}
	return r.valid, problem
}
