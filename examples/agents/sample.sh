#!/bin/sh
# Makes a bare repository with a failing test for the coding agent, and prints its path.
set -e
cd "$(mktemp -d)"
git init --quiet --initial-branch main work
cat > work/slug.py <<'END'
def slug(title):
    return title.lower()
END
cat > work/test_slug.py <<'END'
import unittest

from slug import slug


class Slugs(unittest.TestCase):
    def test_blanks(self):
        self.assertEqual(slug("Two words"), "two-words")

    def test_punctuation(self):
        self.assertEqual(slug("Hello, world!"), "hello-world")
END
git -C work add .
git -C work -c user.name=Ann -c user.email=ann@example.org commit --quiet --message "Add slugs"
git clone --quiet --bare work blog.git
echo "$PWD/blog.git"
