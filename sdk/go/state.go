//go:build wasip1

package faasm

import (
	"errors"
	"unsafe"
)

//go:wasmimport faasm state_read
func stateRead(key unsafe.Pointer, keyLen uint32, into unsafe.Pointer, capacity uint32) int64

//go:wasmimport faasm state_set
func stateSet(key unsafe.Pointer, keyLen uint32, data unsafe.Pointer, size uint32) int32

//go:wasmimport faasm state_push
func statePush(key unsafe.Pointer, keyLen uint32) int32

//go:wasmimport faasm state_pull
func statePull(key unsafe.Pointer, keyLen uint32) int32

//go:wasmimport faasm state_append
func stateAppend(key unsafe.Pointer, keyLen uint32, data unsafe.Pointer, size uint32) int32

//go:wasmimport faasm state_delete
func stateDelete(key unsafe.Pointer, keyLen uint32) int32

//go:wasmimport faasm state_lock
func stateLock(key unsafe.Pointer, keyLen uint32, flags uint32, timeoutMs int64) int32

//go:wasmimport faasm state_unlock
func stateUnlock(key unsafe.Pointer, keyLen uint32, flags uint32) int32

const (
	// The flags of an exclusive, cluster-wide lock.
	globalWriteLock = 1 | 2
	// A value up to this size is read with one host call.
	firstReadSize = 4096
)

// Value is the key of a byte array that all functions of a user share.
//
// Each node caches the value. Get and Set use the cached value, and Pull and Push synchronise it with
// the cluster. While one of these methods waits, no other goroutine runs.
type Value string

func (v Value) key() (unsafe.Pointer, uint32) {
	return unsafe.Pointer(unsafe.StringData(string(v))), uint32(len(v))
}

func pointer(bytes []byte) unsafe.Pointer {
	return unsafe.Pointer(unsafe.SliceData(bytes))
}

// Get returns a copy of the cached value, fetching it first if necessary. It fails with ErrNotFound
// if there is no such value.
func (v Value) Get() ([]byte, error) {
	key, keyLen := v.key()
	for capacity := int64(firstReadSize); ; {
		data := make([]byte, capacity)
		size := stateRead(key, keyLen, pointer(data), uint32(capacity))
		if size < 0 {
			return nil, Error(size)
		}
		if size <= capacity {
			return data[:size], nil
		}
		capacity = size
	}
}

// Set replaces the cached value. The next Push creates the value if it does not exist.
func (v Value) Set(data []byte) error {
	key, keyLen := v.key()
	return check(stateSet(key, keyLen, pointer(data), uint32(len(data))))
}

// Push sends this node's changes to the cluster. They are durable when it returns.
func (v Value) Push() error { return check(statePush(v.key())) }

// Pull updates the cached value, discarding writes that were not pushed.
func (v Value) Pull() error { return check(statePull(v.key())) }

// Delete removes the value.
func (v Value) Delete() error { return check(stateDelete(v.key())) }

// Append durably adds at most 1 MiB to the value, and creates it if it does not exist. The cached
// value does not change.
func (v Value) Append(element []byte) error {
	key, keyLen := v.key()
	return check(stateAppend(key, keyLen, pointer(element), uint32(len(element))))
}

// Lock acquires the value's cluster-wide write lock for this call, until Unlock or the call's end.
func (v Value) Lock() error {
	key, keyLen := v.key()
	return check(stateLock(key, keyLen, globalWriteLock, -1))
}

// Unlock releases the lock.
func (v Value) Unlock() error {
	key, keyLen := v.key()
	return check(stateUnlock(key, keyLen, globalWriteLock))
}

// Update replaces the value atomically across the cluster: it locks, pulls, calls change, pushes
// and unlocks. A missing value is passed as nil. If change fails, nothing is written.
func (v Value) Update(change func(old []byte) ([]byte, error)) (err error) {
	if err := v.Lock(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, v.Unlock()) }()
	var data []byte
	if err = v.Pull(); err == nil || err == ErrStale {
		data, err = v.Get()
	}
	if err != nil && err != ErrNotFound {
		return err
	}
	if data, err = change(data); err != nil {
		return err
	}
	if err = v.Set(data); err != nil {
		return err
	}
	return v.Push()
}
