use std::os::unix::fs::{PermissionsExt, symlink};
use std::time::SystemTime;

use futures_util::future::try_join_all;

use super::*;

async fn keys(bucket: &BackupDirectory, folder: &str) -> StoreResult<Vec<String>> {
    bucket.list(folder).try_collect().await
}

fn entries(folder: impl AsRef<Path>) -> usize {
    fs::read_dir(folder).unwrap().count()
}

#[tokio::test]
async fn root_is_created_only_by_opening_it_for_writes() {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("a/b");
    let error = BackupDirectory::open(&root, false).err().unwrap();
    assert!(error.to_string().ends_with("a/b does not exist."));
    let bucket = BackupDirectory::open(&root, true).unwrap();
    assert_eq!(root.metadata().unwrap().permissions().mode() & 0o777, 0o700);
    assert_eq!(keys(&bucket, "c/").await, Ok(Vec::new()));
    assert_eq!(
        bucket.get("c/d", None, 9).await,
        Err(StoreError::Missing("c/d".into()))
    );
    fs::remove_dir(&root).unwrap();
    assert!(!keys(&bucket, "c/").await.unwrap_err().is_loss());
    assert!(!bucket.get("c/d", None, 9).await.unwrap_err().is_loss());
    assert!(bucket.create_new("c/d", "x".into()).await.is_err());
}

#[tokio::test]
async fn one_creator_wins_and_no_upload_harms_its_object() {
    let root = tempfile::tempdir().unwrap();
    let bucket = BackupDirectory::new(root.path());
    let creators = (0..8).map(|id| bucket.create_new("a/b", vec![id; 9].into()));
    let won = try_join_all(creators).await.unwrap();
    let object = bucket.get("a/b", None, 9).await.unwrap();
    assert_eq!(won, Vec::from_iter((0..8).map(|id| id == object[0])));
    for is_finished in [false, true] {
        let mut upload = bucket.create("a/b", 9).await.unwrap();
        upload.write(object.slice(..4)).await.unwrap();
        if is_finished {
            upload.write(object.slice(4..)).await.unwrap();
            upload.finish().await.unwrap();
        }
        assert_eq!(bucket.get("a/b", None, 9).await.unwrap(), object);
    }
    assert_eq!(entries(&root), 1);
}

#[tokio::test]
async fn listing_outlasts_deletions_which_leave_no_folder() {
    let root = tempfile::tempdir().unwrap();
    let bucket = BackupDirectory::new(root.path());
    for number in 0..2500 {
        let folder = root.path().join(format!("a/{}", number / 1000));
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join(number.to_string()), "").unwrap();
    }
    let (mut pages, mut count) = (bucket.list("a/").try_chunks(500), 0);
    while let Some(page) = pages.try_next().await.unwrap() {
        bucket.delete(&page).await.unwrap();
        count += page.len();
    }
    assert_eq!((count, entries(&root)), (2500, 0));
}

#[tokio::test]
async fn unfinished_files_are_not_listed_and_only_old_ones_are_removed() {
    let root = tempfile::tempdir().unwrap();
    let files = [("a".repeat(32), 25), ("b".repeat(32), 23), ("notes".into(), 25)].map(|(id, hours)| {
        let path = root.path().join(format!(".kavka-unfinished-{id}"));
        let written = SystemTime::now() - Duration::from_secs(hours * 3600);
        File::create(&path).unwrap().set_modified(written).unwrap();
        path
    });
    let bucket = BackupDirectory::new(root.path());
    assert_eq!(keys(&bucket, "").await.unwrap(), [".kavka-unfinished-notes"]);
    assert_eq!(entries(&root), 3);
    bucket.create_new("a", "x".into()).await.unwrap();
    assert_eq!(files.map(|path| path.exists()), [false, true, true]);
}

#[tokio::test]
async fn nothing_leads_out_of_the_root_or_waits_for_a_fifo() {
    let parent = tempfile::tempdir().unwrap();
    let (root, outside) = (parent.path().join("root"), parent.path().join("outside"));
    let bucket = BackupDirectory::open(&root, true).unwrap();
    fs::write(&outside, "kept").unwrap();
    symlink(&parent, root.join("folder")).unwrap();
    symlink(&outside, root.join("file")).unwrap();
    let made = std::process::Command::new("mkfifo")
        .arg(root.join("fifo"))
        .status();
    assert!(made.unwrap().success());
    assert_eq!(keys(&bucket, "").await, Ok(Vec::new()));
    assert!(keys(&bucket, "folder/").await.is_err() && keys(&bucket, "../").await.is_err());
    for key in [
        "../outside",
        outside.to_str().unwrap(),
        "folder/outside",
        "file",
        "fifo/a",
        "fifo",
    ] {
        let read = bucket.get(key, None, 9).await;
        assert!(matches!(read, Err(StoreError::Damaged(_))), "{key}");
        let written = bucket.create(key, 0).await.unwrap().finish().await;
        let deleted = bucket.delete(&[key.to_owned()]).await;
        assert_eq!(
            [written.is_err(), deleted.is_err()],
            [key.contains('/'); 2],
            "{key}"
        );
        assert_eq!(fs::read(&outside).unwrap(), b"kept");
    }
}
