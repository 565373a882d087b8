//! Groups the result of a trace by image, for all clients.

use stegcluster_types::{Digest, Remedy};

use super::{DetectionMode, Finding, Lead, LeadKind, MatchKind, TraceResponse, TracedImage};

/// The originals that a trace had, from its request or as references. No result asks for these.
#[derive(Debug, Clone, Default)]
pub struct SearchedOriginals {
    /// The digests of the marked files that were compared with the traced file.
    pub files: Vec<Digest>,
    /// True if the search has covered all originals, or those that the user suspects.
    pub are_all: bool,
}

impl TraceResponse {
    /// Derives `findings` and `remedy` from the other fields.
    pub fn with_findings(self, searched: &SearchedOriginals) -> Self {
        let mut findings = Vec::new();
        for record in 0..self.records.len() {
            self.add_record(record, &mut findings);
        }
        for image in 0..self.images.len() {
            if !findings.iter().any(|finding| finding.images.contains(&image)) {
                findings.push(Finding { images: vec![image], ..Finding::default() });
            }
        }
        for lead in 0..self.leads.len() {
            self.add_lead(lead, &mut findings);
        }
        for finding in &mut findings {
            finding.headline = self.headline(finding);
            if self.needs_original(finding, &searched.files) {
                finding.remedy = Some(Remedy::AddOriginal);
            }
        }
        let remedy = if findings.is_empty() && !self.ledger_empty && !searched.are_all {
            Some(Remedy::AddOriginal)
        } else {
            findings.iter().find_map(|finding| finding.remedy)
        };
        Self { findings, remedy, ..self }
    }

    /// Adds a proved copy. It joins the findings of its image and of its parents.
    fn add_record(&self, record: usize, findings: &mut Vec<Finding>) {
        let own_images = self.images_of(record);
        let is_related = |finding: &Finding| {
            finding.images.iter().any(|image| own_images.contains(image))
                || finding
                    .records
                    .iter()
                    .any(|&it| self.records[it].is_parent_of(&self.records[record]))
        };
        let position = findings.iter().position(is_related).unwrap_or(findings.len());
        let related: Vec<Finding> =
            findings.extract_if(.., |finding| is_related(finding)).collect();
        let mut joined = Finding::default();
        // The first image stands for the finding. For a collage that was marked again, it is the
        // collage.
        if related.len() > 1 {
            joined.images.extend(own_images.first());
        }
        for image in related.iter().flat_map(|finding| &finding.images).chain(&own_images) {
            if !joined.images.contains(image) {
                joined.images.push(*image);
            }
        }
        joined.records.extend(related.iter().flat_map(|finding| &finding.records));
        joined.records.push(record);
        findings.insert(position, joined);
    }

    /// Returns the images in which a proved copy was found.
    fn images_of(&self, record: usize) -> Vec<usize> {
        let record = &self.records[record].record;
        let all = || 0..self.images.len();
        let is_named = |&image: &usize| self.images[image].named().any(|it| it.record == record.id);
        if all().any(|image| is_named(&image)) || record.mark.is_none() {
            return all().filter(is_named).collect();
        }
        // An exact file is proved by its digest, even if its score is too low.
        all().filter(|&image| self.images[image].original_sha256 == record.cover_sha256).collect()
    }

    /// Adds a lead to the finding about its image, or else as a finding of its own.
    fn add_lead(&self, lead: usize, findings: &mut Vec<Finding>) {
        let original = self.original_of_lead(lead);
        let is_about_original = |finding: &&mut Finding| {
            let images = finding.images.iter().map(|&it| self.images[it].original_sha256);
            let records = finding.records.iter().map(|&it| self.records[it].record.cover_sha256);
            let leads = finding.leads.iter().filter_map(|&it| self.original_of_lead(it));
            images.chain(records).chain(leads).any(|digest| Some(digest) == original)
        };
        let finding = match self.leads[lead].image {
            Some(image) => findings.iter_mut().find(|finding| finding.images.contains(&image)),
            // If the file shows an image twice, the lead is more likely about the last one, which
            // has no name.
            None => findings.iter_mut().rfind(is_about_original),
        };
        match finding {
            Some(finding) => finding.leads.push(lead),
            None => findings.push(Finding { leads: vec![lead], ..Finding::default() }),
        }
    }

    fn original_of_lead(&self, lead: usize) -> Option<Digest> {
        self.leads[lead].record.as_ref().map(|view| view.record.cover_sha256)
    }

    /// Returns true if a trace with an original that is not among the `searched` ones could confirm
    /// a name, or settle a lead.
    fn needs_original(&self, finding: &Finding, searched: &[Digest]) -> bool {
        let lacks_original = |image: &TracedImage| {
            image.detection == DetectionMode::Blind && !searched.contains(&image.original_sha256)
        };
        let mut images = finding.images.iter().map(|&image| &self.images[image]);
        let has_blind_name = images.any(|it| lacks_original(it) && it.named().next().is_some());
        let has_open_lead = finding.leads.iter().any(|&lead| match self.leads[lead] {
            Lead { kind: LeadKind::Unrecorded | LeadKind::Original, .. } => false,
            Lead { image: Some(image), .. } => lacks_original(&self.images[image]),
            Lead { image: None, .. } => {
                self.original_of_lead(lead).is_some_and(|file| !searched.contains(&file))
            }
        });
        (self.matched == MatchKind::Mark && has_blind_name) || has_open_lead
    }
}
