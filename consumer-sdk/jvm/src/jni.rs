//! The only exported function.

#![allow(unsafe_code, reason = "JNI is a C interface")]

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr::null_mut;

use jni_sys::{JNIEnv, jbyteArray, jclass, jint, jlong};

use crate::wire::{Reader, Writer};

/// The first byte of a response. After `FAILED` comes the message.
const SUCCEEDED: u8 = 0;
const FAILED: u8 = 1;

/// Below the size of Java's largest array.
const RESPONSE_BYTES_MAX: usize = 2_000_000_000;

/// Returns null for an empty response, so that an operation without data allocates nothing on Java's heap.
#[unsafe(no_mangle)]
unsafe extern "system" fn Java_tenure_Native_perform(
    env: *mut JNIEnv,
    _class: jclass,
    operation: jint,
    id: jlong,
    request: jbyteArray,
) -> jbyteArray {
    // SAFETY: the JVM passes the environment of this thread, and a byte array or null.
    let request = unsafe { read_array(env, request) };

    let response = respond(operation, id, &request);
    if response == [SUCCEEDED] {
        return null_mut();
    }
    // SAFETY: as above.
    unsafe { new_array(env, &response) }
}

/// A panic must not unwind into the JVM.
fn respond(operation: jint, id: jlong, request: &[u8]) -> Vec<u8> {
    let mut response = Writer(vec![SUCCEEDED]);
    let perform = || crate::perform(operation, id, &mut Reader(request), &mut response);

    let message = match catch_unwind(AssertUnwindSafe(perform)) {
        Ok(Ok(())) if response.0.len() <= RESPONSE_BYTES_MAX => return response.0,
        Ok(Ok(())) => "the records exceed 2 GB; lower the setting batch-records".to_owned(),
        Ok(Err(error)) => format!("{error:#}"),
        Err(_) => "Tenure panicked; see standard error".to_owned(),
    };

    let mut failure = Writer(vec![FAILED]);
    failure.text(&message);
    failure.0
}

unsafe fn read_array(env: *mut JNIEnv, array: jbyteArray) -> Vec<u8> {
    if array.is_null() {
        return Vec::new();
    }

    // SAFETY: the buffer has the size of the array.
    unsafe {
        let size = ((**env).v1_1.GetArrayLength)(env, array);
        let mut bytes = vec![0_u8; size as usize];
        ((**env).v1_1.GetByteArrayRegion)(env, array, 0, size, bytes.as_mut_ptr().cast());
        bytes
    }
}

/// Returns null, with a pending `OutOfMemoryError`, if Java's heap is full.
unsafe fn new_array(env: *mut JNIEnv, bytes: &[u8]) -> jbyteArray {
    let size = bytes.len() as jint;

    // SAFETY: the array has the size of the buffer, which is at most `RESPONSE_BYTES_MAX`.
    unsafe {
        let array = ((**env).v1_1.NewByteArray)(env, size);
        if !array.is_null() {
            ((**env).v1_1.SetByteArrayRegion)(env, array, 0, size, bytes.as_ptr().cast());
        }
        array
    }
}
