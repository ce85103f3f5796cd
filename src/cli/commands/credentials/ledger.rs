//! The file to which credentials are written while they are issued. After an interruption, the same command goes on: a small
//! file beside it has the request IDs, and a request with the same ID gets the same passwords.

use std::fs::{self, File, OpenOptions};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rookery_base::disk::{Disk as _, SystemDisk, folder_of};
use rookery_base::rng::{Rng as _, SystemRng};
use rookery_edge::auth::Clients;
use rookery_proto::admin::{Credential, IssueRequest};

use super::csv::{header, to_csv, written};
use crate::cli::Failure;

/// The end of the name of the file with the request IDs.
const UNFINISHED: &str = ".unfinished";

/// An open file with credentials.
pub struct Ledger {
    file: File,
    path: PathBuf,
    /// How many credentials it has.
    written: usize,
    /// The request ID of the first call. The others follow it.
    first: u128,
    /// No earlier run has used these request IDs.
    new: bool,
}

impl Ledger {
    /// Creates the file, or opens that of an interrupted run with the same order.
    ///
    /// # Errors
    /// The file exists, or belongs to another order.
    pub fn open(path: &Path, request: &IssueRequest, calls: &[Clients]) -> Result<Self, Failure> {
        let refuse = |error: io::Error| Failure::usage(format!("{}: {error}; nothing was issued", path.display()));
        let order = order(request, calls);
        let beside = beside(path);
        let (first, new) = match fs::read_to_string(&beside) {
            Ok(text) => {
                let same = text.split_once(' ').filter(|(_, known)| *known == order);
                let first = same.and_then(|(first, _)| u128::from_str_radix(first, 16).ok());
                let first = first.ok_or_else(|| {
                    let (path, beside) = (path.display(), beside.display());
                    Failure::usage(format!("{path} is the unfinished result of another order; nothing was issued"))
                        .hint(format!(
                            "run that command again to finish it, or delete {beside} and choose another file"
                        ))
                })?;
                (first, false)
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                if path.exists() {
                    let said = format!("{} exists; nothing was issued", path.display());
                    return Err(Failure::usage(said).hint("name a file that does not exist yet"));
                }
                let first = SystemRng.u128();
                let mut file = create(&beside).map_err(refuse)?;
                file.write_all(format!("{first:032x} {order}").as_bytes()).map_err(refuse)?;
                file.sync_all().map_err(refuse)?;
                (first, true)
            }
            Err(error) => return Err(refuse(error)),
        };
        let ascii = calls.iter().all(|call| match call {
            Clients::Generate(_) => true,
            Clients::Named(names) => names.iter().all(|name| name.is_ascii()),
        });
        let opened = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path);
        let mut file = opened.map_err(refuse)?;
        let written = go_on(&mut file, ascii).map_err(refuse)?;
        SystemDisk.sync_dir(folder_of(path)).map_err(refuse)?;
        Ok(Self { file, path: path.to_owned(), written, first, new })
    }

    /// Whether no credential was issued for the file, if the server has refused the first call.
    pub fn is_unused(&self) -> bool {
        self.new && self.written == 0
    }

    /// Deletes an unused file, so that the corrected command can use its name.
    pub fn discard(self) {
        // If this fails, the user sees the file.
        let _ = fs::remove_file(&self.path).and_then(|()| fs::remove_file(beside(&self.path)));
    }

    /// How many credentials the file has.
    pub fn written(&self) -> usize {
        self.written
    }

    /// The ID of a call's request, the same in each run.
    pub fn request_id(&self, call: u128) -> String {
        format!("{:032x}", self.first.wrapping_add(call))
    }

    /// Writes credentials. On return, they are on disk.
    ///
    /// # Errors
    /// The disk failed. The next run writes them.
    pub fn add(&mut self, credentials: &[Credential]) -> Result<(), Failure> {
        let done = self.file.write_all(&to_csv(credentials)).and_then(|()| self.file.sync_data());
        done.map_err(|error| {
            Failure::refused(format!("{}: {error}", self.path.display())).hint(
                "some credentials were issued but not written. Run the same command again when the disk has space: it \
                 writes them, and issues none twice",
            )
        })?;
        self.written += credentials.len();
        Ok(())
    }

    /// The file is complete.
    ///
    /// # Errors
    /// The file beside it could not be deleted.
    pub fn finish(self) -> Result<(), Failure> {
        let beside = beside(&self.path);
        let deleted = fs::remove_file(&beside).and_then(|()| SystemDisk.sync_dir(folder_of(&self.path)));
        deleted.map_err(|error| {
            Failure::refused(format!("{}: {error}", beside.display()))
                .hint(format!("{} is complete; delete the other file", self.path.display()))
        })
    }
}

/// What the credentials are issued for, as a text that is the same in each run.
fn order(request: &IssueRequest, calls: &[Clients]) -> String {
    let mut clients = DefaultHasher::new();
    calls.hash(&mut clients);
    let IssueRequest { namespace, broker, expiration, publish, subscribe, r#type, .. } = request;
    format!("{:016x} {:?}\n", clients.finish(), (namespace, broker, r#type, expiration, publish, subscribe))
}

fn beside(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(UNFINISHED);
    name.into()
}

fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

/// Removes a line that was not written to its end, and returns how many credentials are there. An empty file gets its first
/// line.
fn go_on(file: &mut File, ascii: bool) -> io::Result<usize> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let (clients, length) = written(&bytes);
    file.set_len(length as u64)?;
    file.seek(SeekFrom::End(0))?;
    if length == 0 {
        file.write_all(&header(ascii))?;
    }
    file.sync_all()?;
    Ok(clients.len())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn issued(clients: &[&str]) -> Vec<Credential> {
        let one = |client: &&str| Credential { client_id: (*client).to_owned(), ..Credential::default() };
        clients.iter().map(one).collect()
    }

    #[test]
    fn an_interrupted_run_goes_on() {
        let folder = std::env::temp_dir().join(format!("rookery-ledger-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let path = folder.join("out.csv");
        let request = IssueRequest { broker: "b".into(), ..IssueRequest::default() };
        let calls = [Clients::Named(vec!["=a".into(), "b".into()]), Clients::Named(vec!["c".into()])];
        let ledger = Ledger::open(&path, &request, &calls).unwrap();
        assert!(ledger.is_unused());
        ledger.discard();
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
        let mut ledger = Ledger::open(&path, &request, &calls).unwrap();
        let (first, second) = (ledger.request_id(0), ledger.request_id(1));
        assert_ne!(first, second);
        ledger.add(&issued(&["=a", "b"])).unwrap();
        drop(ledger);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        // The power failed while the second credential was written.
        let text = fs::read(&path).unwrap();
        fs::write(&path, &text[..text.len() - 3]).unwrap();

        let other = IssueRequest { expiration: Some(5), ..request.clone() };
        assert!(Ledger::open(&path, &other, &calls).is_err(), "another order");
        let mut ledger = Ledger::open(&path, &request, &calls).unwrap();
        assert_eq!((ledger.written(), ledger.request_id(0), ledger.request_id(1)), (1, first, second));
        assert!(!ledger.is_unused());
        ledger.add(&issued(&["b"])).unwrap();
        ledger.add(&issued(&["c"])).unwrap();
        ledger.finish().unwrap();
        let text = fs::read_to_string(&path).unwrap();
        assert_eq!(text, "client_id,password,jti,expires_on\r\n'=a,,,\r\nb,,,\r\nc,,,\r\n");
        assert!(Ledger::open(&path, &request, &calls).is_err(), "a finished file is not overwritten");
        fs::remove_dir_all(&folder).unwrap();
    }
}
