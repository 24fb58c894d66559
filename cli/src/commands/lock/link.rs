//! The socket between `tenure lock` and its supervisor.
//!
//! It is the supervisor's standard input. It first carries the real standard input, then deadlines as big-endian nanoseconds
//! of the boot clock. The operating system closes it however `tenure lock` ends.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};

/// Returns the end of `tenure lock`, which never blocks, and the supervisor's.
pub(super) fn open() -> io::Result<(UnixStream, OwnedFd)> {
    let (ours, theirs) = UnixStream::pair()?;

    let input = io::stdin();
    let descriptors = [input.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    sendmsg(&ours, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;

    ours.set_nonblocking(true)?;
    Ok((ours, theirs.into()))
}

/// In the supervisor: returns the socket and the command's standard input.
pub(super) fn accept() -> io::Result<(tokio::net::UnixStream, OwnedFd)> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);

    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(&socket, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::empty())?;
    let Some(RecvAncillaryMessage::ScmRights(mut descriptors)) = control.drain().next() else {
        return Err(io::ErrorKind::UnexpectedEof.into());
    };
    // Unlike the received descriptor, its clone is closed on exec.
    let input = descriptors.next().ok_or(io::ErrorKind::UnexpectedEof)?.try_clone()?;

    socket.set_nonblocking(true)?;
    Ok((tokio::net::UnixStream::from_std(socket)?, input))
}
